// The list of security groups, and the form for their rules.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import { useList } from '../../api/queries'
import { refOf } from '../../api/refs'
import type { Port, SecurityGroup } from '../../api/types'
import { useProject } from '../../app/project'
import { ageColumn, Dash, nameColumn } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { TextArea, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { requireParsed } from '../../components/form/parse'
import { Empty } from '../../components/Page'
import { BulkDelete } from '../../components/BulkDelete'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { readRules, ruleText, ruleWords } from './syntax'

function rulesOf(group: SecurityGroup, direction: string): string {
  return group.spec.rules
    .filter((rule) => rule.direction === direction)
    .map(ruleText)
    .join('  ')
}

function Rules({ text, otherwise }: { text: string; otherwise: string }) {
  return text ? (
    <span className="font-mono text-[13px] whitespace-pre" title={text}>
      {text}
    </span>
  ) : (
    <span className="text-dim">{otherwise}</span>
  )
}

function columns(ports: Port[], edit: (group: SecurityGroup) => void): Column<SecurityGroup>[] {
  const members = (group: SecurityGroup) =>
    ports
      .filter((port) => port.spec.security_groups.includes(group.meta.name))
      .map((port) => port.spec.vm)
      .sort()
      .join(', ')
  return [
    nameColumn(),
    {
      id: 'ingress',
      title: 'Ingress',
      width: '18rem',
      cell: (group) => <Rules text={rulesOf(group, 'ingress')} otherwise="only replies" />,
    },
    {
      id: 'egress',
      title: 'Egress',
      width: '11rem',
      cell: (group) => <Rules text={rulesOf(group, 'egress')} otherwise="everything" />,
    },
    {
      id: 'vms',
      title: 'VMs',
      width: '9rem',
      narrow: true,
      sort: members,
      cell: (group) => members(group) || <Dash />,
    },
    ageColumn(),
    {
      id: 'actions',
      title: '',
      width: '3rem',
      narrow: true,
      right: true,
      cell: (group) => (
        <RowMenu name={group.meta.name} actions={[{ label: 'Edit …', onSelect: () => edit(group) }, deleteAction(refOf('security-group', group))]} />
      ),
    },
  ]
}

export function SecurityGroupsPage() {
  const project = useProject()
  const ports = useList('port', project).data?.items ?? []
  const [form, setForm] = useState<SecurityGroup | 'new'>()
  const create = (
    <button type="button" className="btn btn-primary" onClick={() => setForm('new')}>
      Create a security group
    </button>
  )
  return (
    <>
      <ListPage
        title="Security groups"
        id="security-groups"
        query={useList('security-group', project)}
        columns={columns(ports, setForm)}
        actions={create}
        texts={(group) => group.spec.rules.map(ruleText)}
        bulk={(rows, clear) => (
          <BulkDelete targets={rows.map((row) => refOf('security-group', row))} onDone={clear} />
        )}
        empty={
          <Empty
            text="No security groups. A NIC without one accepts all traffic that reaches it."
            action={create}
            command={<CommandLine text="novacron security-group create web --allow tcp:80" />}
          />
        }
      />
      {form && (
        <GroupForm
          project={project}
          group={form === 'new' ? undefined : form}
          onClose={() => setForm(undefined)}
        />
      )}
    </>
  )
}

function GroupForm({
  project,
  group,
  onClose,
}: {
  project: string
  group?: SecurityGroup
  onClose: () => void
}) {
  const [name, setName] = useState(group?.meta.name ?? '')
  const [text, setText] = useState(group?.spec.rules.map(ruleText).join('\n') ?? '')
  const rules = readRules(text)
  const submit = () => {
    const spec = { rules: requireParsed('spec.rules', rules) }
    return group
      ? patchSpec('security-group', group, spec)
      : createObject('security-group', project, name, spec)
  }
  return (
    <FormDialog
      title={group ? `Edit security group ${name}` : 'Create a security group'}
      submit={group ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!name || typeof rules === 'string'}
    >
      {(problem) => (
        <>
          {!group && (
            <TextField
              label="Name"
              data-autofocus=""
              value={name}
              error={errorAt(problem, 'meta.name')}
              onChange={(event) => setName(event.target.value)}
            />
          )}
          <TextArea
            label="Allowed traffic"
            rows={7}
            value={text}
            placeholder={
              'tcp:80,443\nicmp:echo-request\ntcp:22:from=group:admin\nudp:53:to=10.0.0.0/8'
            }
            onChange={(event) => setText(event.target.value)}
            error={typeof rules === 'string' ? rules : undefined}
            hint="One rule per line. Outbound traffic is restricted once a rule has to="
          />
          <CommandLine
            text={`novacron security-group ${group ? 'set' : 'create'} ${name || 'NAME'}${ruleWords(
              text,
            )
              .map((word) => ` --allow ${word}`)
              .join('')}`}
          />
        </>
      )}
    </FormDialog>
  )
}
