// One replication: each VM's lag over time, and the tests and failovers of its DR plan.
import { useParams } from '@tanstack/react-router'
import { useObject } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { DrPlan, Replication } from '../../api/types'
import { Ago, Dash, PageLink } from '../../components/cells'
import { QueryChart } from '../../components/chart/QueryChart'
import { RangePicker, useRange } from '../../components/chart/RangePicker'
import { CommandLine } from '../../components/Copy'
import { RunPanels } from '../../components/dr/RunPanels'
import { DialogButton } from '../../components/form/DialogButton'
import { pairsText } from '../../components/form/parse'
import { bytes, interval, span } from '../../components/format'
import { DetailList, Loaded, Page, Panel } from '../../components/Page'
import { Reason } from '../../components/Problem'
import { StateMark } from '../../components/StateMark'
import { Rows } from '../../components/table/Rows'
import { AcknowledgeDialog, departedVms } from './AcknowledgeDialog'
import { FailoverDialog } from './FailoverDialog'
import { ReplicationDialog } from './ReplicationDialog'
import { ReplicationSites } from './ReplicationSites'
import { DiscardDialog, KeptPointsDialog, StandbyDialog, TestDialog } from './StandbyDialogs'

export function ReplicationPage() {
  const { project = 'default', name = '' } = useParams({ strict: false })
  const query = useObject('replication', project, name)
  const plan = useObject('dr-plan', project, name).data
  return (
    <Page
      title={name}
      extra={query.data && <StateMark state={query.data.status.state} />}
      actions={query.data && <Actions replication={query.data} plan={plan} />}
    >
      <Loaded query={query}>
        {(replication) => (
          <>
            <Reason
              text={replication.status.reason}
              failed={['failed', 'diverged'].includes(replication.status.state)}
            />
            <div className="grid items-start gap-4 lg:grid-cols-2">
              <Summary replication={replication} plan={plan} />
              <Vms replication={replication} />
              <History replication={replication} />
              {plan && <RunPanels plan={plan} />}
            </div>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Actions({ replication, plan }: { replication: Replication; plan?: DrPlan }) {
  const role = replication.status.ownership?.role
  if (role === 'source')
    return (
      <DialogButton label="Edit" requires="replication:update">
        {(close) => (
          <ReplicationDialog
            project={projectOf(replication)}
            replication={replication}
            onClose={close}
          />
        )}
      </DialogButton>
    )
  if (!plan) return null

  const running = Boolean(plan.status.run)
  return (
    <>
      {role === 'diverged' ? (
        <DialogButton label="Discard unsent writes" requires="replication:discard">
          {(close) => <DiscardDialog replication={replication} onClose={close} />}
        </DialogButton>
      ) : (
        <DialogButton label="Test" requires="dr-plan:test" variant="primary" disabled={running}>
          {(close) => <TestDialog plan={plan} onClose={close} />}
        </DialogButton>
      )}
      <DialogButton label="Keep points" requires="replication:update">
        {(close) => <KeptPointsDialog replication={replication} onClose={close} />}
      </DialogButton>
      <DialogButton label="Edit" requires="dr-plan:update" disabled={running}>
        {(close) => <StandbyDialog plan={plan} onClose={close} />}
      </DialogButton>
      <DialogButton
        label="Fail over"
        requires="dr-plan:failover"
        variant="danger"
        disabled={running}
      >
        {(close) => <FailoverDialog replication={replication} plan={plan} onClose={close} />}
      </DialogButton>
    </>
  )
}

function Summary({ replication, plan }: { replication: Replication; plan?: DrPlan }) {
  const { spec, status } = replication
  const rto = plan?.status.rto
  return (
    <Panel className="space-y-4">
      <ReplicationSites replication={replication} />
      <DetailList
        details={[
          [
            'Selects',
            [pairsText(Object.entries(spec.selector)), ...(spec.vms ?? [])]
              .filter(Boolean)
              .join(', '),
          ],
          ['Excluded disks', spec.exclude_disks?.join(', ') ?? 'none'],
          ['Points kept here', `${spec.keep_hourly ?? 0} hourly, ${spec.keep_daily ?? 0} daily`],
          ['RPO', interval(spec.rpo)],
          ['Bandwidth', spec.bandwidth ? `${bytes(spec.bandwidth)}/s` : 'no limit'],
          [
            'Measured RTO',
            rto ? (
              <>
                {span(rto.duration_ms)} in a {rto.mode}, <Ago time={rto.measured} />
              </>
            ) : (
              <Dash />
            ),
          ],
        ]}
      />
      {status.ownership?.role === 'source' && (
        <>
          <p className="text-dim">Tests and failovers start at site {spec.site}.</p>
          <CommandLine text={`novacron dr failover ${replication.meta.name} --planned`} />
        </>
      )}
    </Panel>
  )
}

function Vms({ replication }: { replication: Replication }) {
  return (
    <Panel
      title="VMs"
      actions={
        departedVms(replication).length > 0 && (
          <DialogButton label="Acknowledge" requires="replication:acknowledge">
            {(close) => <AcknowledgeDialog replication={replication} onClose={close} />}
          </DialogButton>
        )
      }
    >
      <Rows
        label="VMs"
        titles={['VM', 'State', 'Details']}
        rows={(replication.status.health?.vms ?? []).map((vm) => [
          vm.id ?? vm.name,
          [
            <PageLink to={`/p/${projectOf(replication)}/vms/${vm.name}`}>{vm.name}</PageLink>,
            <StateMark state={vm.state} />,
            <>
              {vm.captured_at && (
                <div>
                  Data from <Ago time={vm.captured_at} />
                </div>
              )}
              {vm.state === 'behind' && !vm.captured_at && <div>Data of unknown age</div>}
              {vm.reason}
              {vm.standby?.start_error && (
                <div className="text-bad">
                  The standby would not start: {vm.standby.start_error}
                </div>
              )}
              {vm.standby?.differences.map((difference) => (
                <div key={difference} className="text-warn">
                  At the standby, {difference}
                </div>
              ))}
            </>,
          ],
        ])}
      />
    </Panel>
  )
}

function History({ replication }: { replication: Replication }) {
  const shared = { range: useRange(), project: projectOf(replication) }
  const series = (metric: string) =>
    `novacron_replication_${metric}{replication="${replication.meta.name}"}`
  return (
    <Panel title="History" className="lg:col-span-2" actions={<RangePicker />}>
      <div className="grid gap-6 lg:grid-cols-2">
        <QueryChart
          title="Lag"
          unit="seconds"
          queries={[{ expr: `min by (vm) (${series('lag_seconds')})`, legend: '{{vm}}' }]}
          {...shared}
        />
        {replication.status.ownership?.role === 'source' && (
          <QueryChart
            title="Traffic"
            unit="bytes/s"
            queries={[
              {
                expr: `sum by (vm) (rate(${series('transferred_bytes_total')}[$__rate_interval]))`,
                legend: '{{vm}}',
              },
            ]}
            {...shared}
          />
        )}
      </div>
    </Panel>
  )
}
