// The list of DR plans, and the form that creates or edits one.
import { useState } from 'react'
import { resetUndefined } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import { useList } from '../../api/queries'
import { projectOf, refOf } from '../../api/refs'
import type { DrPlan } from '../../api/types'
import { useProject } from '../../app/project'
import { Ago, Dash, PageLink } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { choices, useOptions } from '../../components/form/choices'
import { DialogButton } from '../../components/form/DialogButton'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { NetworkMapping } from '../../components/form/NetworkMapping'
import { PickList } from '../../components/form/PickList'
import { RowsField } from '../../components/form/RowsField'
import { useForm } from '../../components/form/useForm'
import { span } from '../../components/format'
import { useNow } from '../../components/hooks'
import { Empty } from '../../components/Page'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import { StateMark } from '../../components/StateMark'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { NoRepository } from './CreateBackup'
import { planCommand, planForm, planSpec } from './forms'

const href = (plan: DrPlan): string => `/p/${projectOf(plan)}/dr-plans/${plan.meta.name}`

/** The age of the oldest backup that a failover would use. */
export function Rpo({
  plan: {
    status: { readiness },
  },
}: {
  plan: DrPlan
}) {
  const now = useNow()
  if (!readiness?.recovery_point) return <Dash />
  return (
    <span className={readiness.rpo_missed ? 'text-warn' : ''}>
      {span(now - Date.parse(readiness.recovery_point))}
    </span>
  )
}

const COLUMNS: Column<DrPlan>[] = [
  {
    id: 'state',
    title: 'State',
    width: '8rem',
    narrow: true,
    sort: ({ status }) => status.state,
    cell: ({ status }) => <StateMark state={status.state} title={status.reason} />,
  },
  {
    id: 'name',
    title: 'Name',
    narrow: true,
    sort: ({ meta }) => meta.name,
    cell: (plan) => <PageLink to={href(plan)}>{plan.meta.name}</PageLink>,
  },
  {
    id: 'repository',
    title: 'Source',
    width: '8rem',
    choice: 'shown',
    cell: ({ spec }) => (spec.replication ? 'replication' : spec.repository),
  },
  {
    id: 'vms',
    title: 'VMs',
    width: '4rem',
    right: true,
    cell: ({ spec }) => spec.vms.length || <Dash />,
  },
  {
    id: 'rpo',
    title: 'Current RPO',
    width: '8rem',
    right: true,
    cell: (plan) => <Rpo plan={plan} />,
  },
  {
    id: 'rto',
    title: 'Measured RTO',
    width: '8rem',
    right: true,
    cell: ({ status }) => (status.rto ? span(status.rto.duration_ms) : <Dash />),
  },
  {
    id: 'tested',
    title: 'Last test',
    width: '9rem',
    right: true,
    choice: 'shown',
    cell: ({ status }) => <Ago time={status.last_test?.started} />,
  },
  {
    id: 'actions',
    title: '',
    width: '3rem',
    narrow: true,
    right: true,
    cell: (plan) =>
      !plan.spec.replication && (
        <RowMenu name={plan.meta.name} actions={[deleteAction(refOf('dr-plan', plan))]} />
      ),
  },
]

export function PlanDialog({
  project,
  plan,
  onClose,
}: {
  project: string
  plan?: DrPlan
  onClose: () => void
}) {
  // Saving fails if another client changes the plan while the form is open.
  const [old] = useState(plan)
  const repositories = useOptions('repository')
  const pools = useOptions('pool')
  const { values, set, bind } = useForm(planForm(old))
  const form = { ...values, repository: values.repository || (repositories.names[0] ?? '') }
  const localVms = useOptions('vm', project)
  const allBackups = useOptions('backup', project)
  const backups = allBackups.items.filter(({ spec }) => spec.repository === form.repository)
  // At the recovery site a VM exists only as backups.
  const known = new Set([...localVms.names, ...backups.map(({ spec }) => spec.vm)])
  const unused = [...known]
    .filter((name) => !form.steps.some(({ vms }) => vms.includes(name)))
    .sort()
  const submit = () =>
    old
      ? patchSpec('dr-plan', old, resetUndefined(planSpec(form)))
      : createObject('dr-plan', project, form.name, planSpec(form))
  return (
    <FormDialog
      title={old ? `Edit DR plan ${form.name}` : 'Create a DR plan'}
      submit={old ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!form.name || !form.repository}
    >
      {(problem) =>
        repositories.status.empty ? (
          <NoRepository project={project} />
        ) : (
          <>
            {!old && (
              <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
            )}
            <SelectField
              label="Repository"
              status={repositories.status}
              options={choices(repositories.names)}
              {...bind('repository', problem, 'spec.repository')}
              value={form.repository}
            />
            <RowsField
              label="Start order"
              noun="step"
              hint="The VMs of one step start together"
              rows={form.steps}
              blank={{ vms: [] }}
              onChange={(steps) => set({ steps })}
              columns="*:col-span-full"
              error={errorAt(problem, 'spec.vms')}
            >
              {(step, setStep, index) => (
                <PickList
                  label={`VMs of step ${index + 1}`}
                  names={unused}
                  status={{
                    loading: localVms.status.loading || allBackups.status.loading,
                    error: localVms.status.error ?? allBackups.status.error,
                  }}
                  picked={step.vms}
                  onChange={(picked) => setStep({ vms: picked })}
                />
              )}
            </RowsField>
            <NetworkMapping
              project={project}
              mappings={form.networks}
              onChange={(networks) => set({ networks })}
              error={errorAt(problem, 'spec.networks')}
            />
            <div className="grid grid-cols-3 gap-3">
              <SelectField
                label="Pool"
                status={pools.status}
                options={choices(pools.names, 'Original')}
                {...bind('pool', problem, 'spec.pool')}
              />
              <TextField
                label="RPO target"
                placeholder="None"
                {...bind('rpoTarget', problem, 'spec.rpo_target')}
              />
              <TextField
                label="Boot timeout"
                placeholder="5m"
                {...bind('bootTimeout', problem, 'spec.boot_timeout')}
              />
            </div>
            <Checkbox
              label="Instant: boot from the repository while the disks fill in"
              checked={form.instant}
              onChange={(instant) => set({ instant })}
            />
            <Checkbox
              label="Keep MAC addresses and SMBIOS UUIDs (from cluster version 6)"
              checked={form.keepIdentity ?? !plan}
              onChange={(keepIdentity) => set({ keepIdentity })}
            />
            {!old && <CommandLine text={planCommand(form)} stacked />}
          </>
        )
      }
    </FormDialog>
  )
}

export function DrPlansPage() {
  const project = useProject()
  return (
    <ListPage
      title="Disaster recovery"
      id="dr-plans"
      query={useList('dr-plan', project)}
      columns={COLUMNS}
      href={href}
      texts={({ spec, status }) => [
        status.state,
        spec.repository,
        ...spec.vms.map((vm) => vm.name),
      ]}
      signature={({ status }) => status.state}
      actions={
        <DialogButton label="Create a DR plan" requires="dr-plan:create" variant="primary">
          {(close) => <PlanDialog project={project} onClose={close} />}
        </DialogButton>
      }
      empty={
        <Empty
          text="No DR plans. A plan on the standby cluster restores another cluster's VMs from their backups, in order."
          command={
            <CommandLine text="novacron dr create shop --repository offsite --vm db --vm web1,web2" />
          }
        />
      }
    />
  )
}
