// The list of floating IPs, and the form that attaches them and forwards their ports.
import { useState } from 'react'
import { called } from '../../api/kinds'
import { resetUndefined } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import { useList } from '../../api/queries'
import { refOf } from '../../api/refs'
import type { FloatingIp } from '../../api/types'
import { useProject } from '../../app/project'
import { ageColumn, Dash, nameColumn } from '../../components/cells'
import { CommandLine, CopyText } from '../../components/Copy'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { requireParsed } from '../../components/form/parse'
import { Empty } from '../../components/Page'
import { BulkDelete } from '../../components/BulkDelete'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { flags, FORWARD_FORM, forwardText, readForwards } from './syntax'

function targetText({ spec, status }: FloatingIp): string {
  if (status.holder) return called(status.holder.object)
  if (spec.virtual_address)
    return `${spec.virtual_address.address}${status.reason ? ' (not in effect)' : ''}`
  if (!spec.vm) return ''
  const found = status.binding?.targets.some((target) => target.vm === spec.vm)
  return found ? `VM ${spec.vm}` : `VM ${spec.vm} (missing)`
}

function columns(edit: (floating: FloatingIp) => void): Column<FloatingIp>[] {
  return [
    nameColumn(),
    {
      id: 'address',
      title: 'Address',
      width: '9rem',
      narrow: true,
      sort: (ip) => ip.spec.address ?? '',
      cell: (ip) => <CopyText text={ip.spec.address ?? ''} />,
    },
    {
      id: 'target',
      title: 'Attached to',
      width: '13rem',
      sort: targetText,
      cell: (ip) => <span title={ip.status.reason ?? undefined}>{targetText(ip) || <Dash />}</span>,
    },
    {
      id: 'forwards',
      title: 'Forwards',
      width: '8rem',
      cell: (ip) => ip.spec.forwards.map(forwardText).join(', ') || <Dash />,
    },
    {
      id: 'network',
      title: 'Network',
      width: '6rem',
      cell: (ip) => ip.status.binding?.network ?? <Dash />,
    },
    {
      id: 'pool',
      title: 'Pool',
      width: '6rem',
      sort: (ip) => ip.spec.pool ?? '',
      cell: (ip) => ip.spec.pool,
    },
    ageColumn(),
    {
      id: 'actions',
      title: '',
      width: '3rem',
      narrow: true,
      right: true,
      cell: (ip) =>
        !ip.status.holder && (
          <RowMenu name={ip.meta.name} actions={[{ label: 'Edit …', onSelect: () => edit(ip) }, deleteAction(refOf('floating-ip', ip))]} />
        ),
    },
  ]
}

export function FloatingIpsPage() {
  const project = useProject()
  const [form, setForm] = useState<FloatingIp | 'new'>()
  const create = (
    <button type="button" className="btn btn-primary" onClick={() => setForm('new')}>
      Reserve a floating IP
    </button>
  )
  return (
    <>
      <ListPage
        title="Floating IPs"
        id="floating-ips"
        query={useList('floating-ip', project)}
        columns={columns(setForm)}
        actions={create}
        texts={(ip) => [ip.spec.address ?? '', targetText(ip)]}
        signature={targetText}
        selectable={(ip) => !ip.status.holder}
        bulk={(rows, clear) => (
          <BulkDelete targets={rows.map((row) => refOf('floating-ip', row))} onDone={clear} />
        )}
        empty={
          <Empty
            text="No floating IPs. One makes a VM on a managed network reachable from outside."
            action={create}
            command={<CommandLine text="novacron floating-ip attach web" />}
          />
        }
      />
      {form && (
        <FloatingIpForm
          project={project}
          floating={form === 'new' ? undefined : form}
          onClose={() => setForm(undefined)}
        />
      )}
    </>
  )
}

function FloatingIpForm({
  project,
  floating,
  onClose,
}: {
  project: string
  floating?: FloatingIp
  onClose: () => void
}) {
  const ports = useList('port', project).data?.items ?? []
  const pools = useList('address-pool', '').data?.items ?? []
  const [name, setName] = useState(floating?.meta.name ?? '')
  const [pool, setPool] = useState('')
  const [vm, setVm] = useState(floating?.spec.vm ?? '')
  const [text, setText] = useState(floating?.spec.forwards.map(forwardText).join(' ') ?? '')
  const shared = floating?.spec.virtual_address
  const [virtual, setVirtual] = useState(shared ? `${shared.network}:${shared.address}` : '')
  const [, network, address] = /^([^:]+):([\d.]+)$/.exec(virtual) ?? []
  const target = network && address && !vm ? { network, address } : undefined
  const isMalformed = !vm && virtual !== '' && !target
  const forwards = readForwards(text)
  const vms = [
    ...new Set([...ports.filter((port) => port.spec.host_address).map((port) => port.spec.vm), vm]),
  ]
    .filter(Boolean)
    .sort()
  const submit = () => {
    const spec = {
      vm: vm || undefined,
      virtual_address: target,
      forwards: requireParsed('spec.forwards', forwards),
    }
    return floating
      ? patchSpec('floating-ip', floating, resetUndefined(spec))
      : createObject('floating-ip', project, name, { ...spec, pool: pool || undefined })
  }
  const verb = vm && !text.trim() ? `attach ${vm}` : floating ? 'set' : 'create'
  return (
    <FormDialog
      title={floating ? `Edit floating IP ${name}` : 'Reserve a floating IP'}
      submit={floating ? 'Save' : 'Reserve'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!name || isMalformed || typeof forwards === 'string'}
    >
      {(problem) => (
        <>
          {!floating && (
            <TextField
              label="Name"
              data-autofocus=""
              value={name}
              error={errorAt(problem, 'meta.name')}
              onChange={(event) => setName(event.target.value)}
            />
          )}
          {!floating && (
            <SelectField
              label="Address pool"
              value={pool}
              error={errorAt(problem, 'spec.pool')}
              onChange={(event) => setPool(event.target.value)}
              options={[
                { value: '', label: 'Any' },
                ...pools.map(({ meta }) => ({ value: meta.name, label: meta.name })),
              ]}
            />
          )}
          <SelectField
            label="VM"
            value={vm}
            hint="Receives all traffic except the forwarded ports"
            error={errorAt(problem, 'spec.vm')}
            onChange={(event) => setVm(event.target.value)}
            options={[
              { value: '', label: 'None' },
              ...vms.map((value) => ({ value, label: value })),
            ]}
          />
          {!vm && (
            <TextField
              label="Virtual address"
              value={virtual}
              placeholder="app:10.10.0.9"
              hint="Instead of a VM: an address that guests share, as with VRRP"
              error={
                isMalformed
                  ? 'Write it as NETWORK:ADDRESS'
                  : errorAt(problem, 'spec.virtual_address')
              }
              onChange={(event) => setVirtual(event.target.value.trim())}
            />
          )}
          <TextField
            label="Port forwards"
            value={text}
            placeholder="2222:web:22"
            hint={FORWARD_FORM}
            onChange={(event) => setText(event.target.value)}
            error={typeof forwards === 'string' ? forwards : errorAt(problem, 'spec.forwards')}
          />
          <CommandLine
            text={`novacron floating-ip ${verb} ${name || 'NAME'}${flags('--pool', pool)}${target ? flags('--virtual-address', virtual) : ''}${flags('--forward', text)}`}
          />
        </>
      )}
    </FormDialog>
  )
}
