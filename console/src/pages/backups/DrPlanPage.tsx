// One DR plan: its RPO and RTO, its recovery points, and its tests and failovers.
import { Navigate, useParams } from '@tanstack/react-router'
import type { ReactNode } from 'react'
import { startVerb } from '../../api/objects'
import { useObject } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { DrPlan } from '../../api/types'
import { Ago, Dash, PageLink } from '../../components/cells'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Rpo } from '../../components/dr/Rpo'
import { RunPanels } from '../../components/dr/RunPanels'
import { DialogButton } from '../../components/form/DialogButton'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { timestamp, validationError } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { count, interval, span } from '../../components/format'
import { DetailList, Loaded, Page, Panel } from '../../components/Page'
import { Reason } from '../../components/Problem'
import { StateMark } from '../../components/StateMark'
import { Rows } from '../../components/table/Rows'
import { PlanDialog } from './DrPlanDialog'

export function DrPlanPage() {
  const { project = 'default', name = '' } = useParams({ strict: false })
  const query = useObject('dr-plan', project, name)
  if (query.data?.spec.replication)
    return <Navigate to="/p/$project/replications/$name" params={{ project, name }} replace />
  return (
    <Page
      title={name}
      extra={query.data && <StateMark state={query.data.status.state} />}
      actions={query.data && <Actions plan={query.data} />}
    >
      <Loaded query={query}>
        {(plan) => (
          <>
            <Reason text={plan.status.reason} failed={plan.status.state === 'failed'} />
            <div className="grid items-start gap-4 lg:grid-cols-2">
              <Objectives plan={plan} />
              <RecoveryPoints plan={plan} />
              <RunPanels plan={plan} />
            </div>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Actions({ plan }: { plan: DrPlan }) {
  const running = Boolean(plan.status.run)
  return (
    <>
      <DialogButton label="Test" requires="dr-plan:test" variant="primary" disabled={running}>
        {(close) => <RunDialog plan={plan} verb="test" onClose={close} />}
      </DialogButton>
      <DialogButton label="Edit" requires="dr-plan:update" disabled={running}>
        {(close) => <PlanDialog project={projectOf(plan)} plan={plan} onClose={close} />}
      </DialogButton>
      <DialogButton
        label="Fail over"
        requires="dr-plan:failover"
        variant="danger"
        disabled={running}
      >
        {(close) => <RunDialog plan={plan} verb="failover" onClose={close} />}
      </DialogButton>
    </>
  )
}

export function RunDialog({
  plan,
  verb,
  onClose,
}: {
  plan: DrPlan
  verb: 'test' | 'failover'
  onClose: () => void
}) {
  const { values, bind } = useForm({ before: '', confirmation: '' })
  const { name } = plan.meta
  const isFailover = verb === 'failover'
  const before = timestamp(values.before)
  const vms = count(plan.spec.vms.length, 'VM')
  const submit = () => {
    if (values.before && !before) throw validationError('before', 'enter a date and a time')
    return startVerb('dr-plan', plan, verb, { before: before || undefined })
  }
  return (
    <FormDialog
      title={isFailover ? `Fail over ${name}?` : `Test ${name}`}
      submit={isFailover ? 'Fail over' : 'Start the test'}
      danger={isFailover}
      disabled={isFailover && values.confirmation.trim() !== name}
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p>
            {isFailover
              ? `This restores ${vms} and starts them on their networks. The original VMs must be off, or both will run.`
              : `This boots copies of ${vms} without NICs, measures the RTO, and deletes the copies.`}
          </p>
          <TextField
            label="Use backups from before"
            type="datetime-local"
            hint="The newest backups if empty"
            {...bind('before', problem, 'before')}
          />
          {isFailover && (
            <TextField label={`Type “${name}” to confirm`} {...bind('confirmation')} />
          )}
          <CommandLine text={commandLine(['dr', verb, name], [['before', before]])} />
        </>
      )}
    </FormDialog>
  )
}

function Objective({
  title,
  note,
  children,
}: {
  title: string
  note: ReactNode
  children: ReactNode
}) {
  return (
    <div role="group" aria-label={title}>
      <div className="text-dim">{title}</div>
      <div className="text-2xl font-semibold">{children}</div>
      <div className="text-xs text-dim">{note}</div>
    </div>
  )
}

function Objectives({ plan }: { plan: DrPlan }) {
  const {
    spec,
    status: { rto, readiness },
  } = plan
  return (
    <Panel className="space-y-4">
      <div className="grid grid-cols-2 gap-4">
        <Objective
          title="Current RPO"
          note={
            spec.rpo_target ? `target ${interval(spec.rpo_target)}` : 'data lost in a failover now'
          }
        >
          <Rpo plan={plan} />
        </Objective>
        <Objective
          title="Measured RTO"
          note={
            rto ? (
              <>
                in a {rto.mode}, <Ago time={rto.measured} />
              </>
            ) : (
              'run a test to measure it'
            )
          }
        >
          {rto ? span(rto.duration_ms) : <Dash />}
        </Objective>
      </div>
      <DetailList
        details={[
          [
            'Repository',
            <>
              {spec.repository}
              {readiness?.scanned && (
                <>
                  , scanned <Ago time={readiness.scanned} />
                </>
              )}
            </>,
          ],
          [
            'Networks',
            spec.networks.map(({ from, to }) => `${from} → ${to}`).join(', ') || 'keep their names',
          ],
          ['Pool', spec.pool ?? 'the original pools'],
          ['Restore', spec.instant ? 'instant' : 'complete disks before each start'],
          ['MAC addresses and UUIDs', spec.keep_identity ? 'kept' : 'new'],
        ]}
      />
    </Panel>
  )
}

function RecoveryPoints({ plan }: { plan: DrPlan }) {
  const points = new Map((plan.status.readiness?.vms ?? []).map((point) => [point.vm, point]))
  return (
    <Panel title="Recovery points">
      <Rows
        label="Recovery points"
        titles={['Order', 'VM', 'Newest backup']}
        rows={plan.spec.vms
          .toSorted((a, b) => a.order - b.order)
          .map(({ name, order }) => {
            const point = points.get(name)
            const backup = point?.backup ? (
              <PageLink to={`/p/${projectOf(plan)}/backups/${point.backup}`}>
                <Ago time={point.taken} />
              </PageLink>
            ) : (
              <StateMark state="warning" word="none" />
            )
            return [name, [order, name, backup]]
          })}
      />
    </Panel>
  )
}
