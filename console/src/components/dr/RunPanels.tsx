// The reports of a DR plan's running, and last, test and failover.
import type { ReactNode } from 'react'
import { projectOf } from '../../api/refs'
import type { DrPlan } from '../../api/types'
import { Dash, PageLink } from '../cells'
import { dateTime, span } from '../format'
import { Panel } from '../Page'
import { StateMark } from '../StateMark'
import { Rows } from '../table/Rows'
import { KeptCopies } from './KeptCopies'

type Run = NonNullable<DrPlan['status']['run']>

export function RunPanels({ plan }: { plan: DrPlan }) {
  const project = projectOf(plan)
  const { run, last_failover: failover, last_test: test } = plan.status
  return (
    <>
      {run && <RunPanel title={`Running ${run.mode}`} project={project} run={run} />}
      {failover && <RunPanel title="Last failover" project={project} run={failover} />}
      <KeptCopies plan={plan} />
      {test && <RunPanel title="Last test" project={project} run={test} />}
    </>
  )
}

function RunPanel({ title, project, run }: { title: string; project: string; run: Run }) {
  const longest = Math.max(1, ...run.vms.map((vm) => vm.up_after_ms ?? 0))
  const progress = ({ up_after_ms: time, error }: Run['vms'][number]): ReactNode => {
    if (typeof time !== 'number')
      return error ? <span className="text-bad">{error}</span> : <Dash />
    return (
      <span className="flex items-center gap-2 whitespace-nowrap">
        <span
          className="h-2 rounded-full bg-accent"
          style={{ width: `${(time / longest) * 10}rem` }}
        />
        {span(time)}
      </span>
    )
  }
  return (
    <Panel
      title={title}
      className="lg:col-span-2"
      actions={<PageLink to={`/p/${project}/tasks/${run.task}`}>{dateTime(run.started)}</PageLink>}
    >
      {run.network_error && (
        <p className="mb-3 text-warn">The copies had no NICs: {run.network_error}</p>
      )}
      <Rows
        label={title}
        titles={['Order', 'VM', 'State', 'Data', 'Up after']}
        rows={run.vms.map((vm) => [
          vm.name,
          [
            vm.order,
            run.mode === 'failover' && vm.restored_as ? (
              <PageLink to={`/p/${project}/vms/${vm.restored_as}`}>{vm.name}</PageLink>
            ) : (
              vm.name
            ),
            vm.unconfirmed ? (
              <StateMark state="degraded" word="running, not confirmed" />
            ) : (
              <StateMark state={vm.state} />
            ),
            vm.backup && vm.taken ? (
              <PageLink to={`/p/${project}/backups/${vm.backup}`}>{dateTime(vm.taken)}</PageLink>
            ) : vm.taken ? (
              dateTime(vm.taken)
            ) : (
              <Dash />
            ),
            progress(vm),
          ],
        ])}
      />
    </Panel>
  )
}
