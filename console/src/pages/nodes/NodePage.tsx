// The node page: allocation, metrics, hardware and logs.
import { Link, useParams } from '@tanstack/react-router'
import { lazy, Suspense, type ReactNode } from 'react'
import { useObject } from '../../api/queries'
import type { Node } from '../../api/types'
import { useFreshAllocations } from '../../api/useFreshAllocations'
import { DialogButton } from '../../components/form/DialogButton'
import { bytes, count, dateTime, words } from '../../components/format'
import { MetricCharts } from '../../components/metrics/MetricCharts'
import { AllocationMeters } from '../../components/node/Allocation'
import { DetailList, Loaded, Page, Panel, Skeleton } from '../../components/Page'
import { nodeState } from '../../components/state'
import { StateMark } from '../../components/StateMark'
import { Tabs } from '../../components/Tabs'
import { NodeDevices } from '../devices/NodeDevices'
import { Maintenance } from './Maintenance'
import { Held, NodeActions } from './NodeActions'
import { NodeCells } from './NodeCells'
import { NodeConditions } from './NodeConditions'
import { NodeLogs } from './NodeLogs'
import { NodeNics } from './NodeNics'
import { NodeSettings } from './NodeSettings'
import { NodeVms } from './NodeVms'

const NodeFailureImpact = lazy(() =>
  import('./NodeFailureImpact').then((module) => ({ default: module.NodeFailureImpact })),
)
const NodePower = lazy(() =>
  import('./NodePower').then((module) => ({ default: module.NodePower })),
)
const NodeSpec = lazy(() => import('./NodeSpec').then((module) => ({ default: module.NodeSpec })))

const TABS: [string, string][] = [
  ['overview', 'Overview'],
  ['vms', 'VMs'],
  ['hardware', 'Hardware'],
  ['power', 'Power'],
  ['without', 'Failure impact'],
  ['logs', 'Logs'],
  ['spec', 'Spec'],
]
/** Tabs that fill the window's height. */
const FULL_HEIGHT_TABS = ['logs', 'spec']

export function NodePage() {
  useFreshAllocations()
  const { name = '', tab = 'overview' } = useParams({ strict: false })
  const query = useObject('node', '', name)
  return (
    <Page
      title={name}
      ownTabs
      fill={FULL_HEIGHT_TABS.includes(tab)}
      extra={query.data && <StateMark state={nodeState(query.data)} />}
      actions={query.data && !query.data.status.remote && <Actions node={query.data} />}
    >
      <Loaded query={query}>
        {(node) => (
          <>
            <Held node={node} />
            <Maintenance node={node} />
            <Tabs
              label="Node"
              base={`/nodes/${name}`}
              tabs={node.status.remote ? TABS.slice(0, 2) : TABS}
              current={tab}
            />
            <Suspense fallback={<Skeleton />}>
              <Tab tab={tab} node={node} />
            </Suspense>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Actions({ node }: { node: Node }) {
  return (
    <>
      <DialogButton label="Settings" requires="node:update">
        {(close) => <NodeSettings node={node} onClose={close} />}
      </DialogButton>
      <NodeActions node={node} />
    </>
  )
}

function Tab({ tab, node }: { tab: string; node: Node }) {
  switch (tab) {
    case 'vms':
      return <NodeVms node={node} />
    case 'hardware':
      return <Hardware node={node} />
    case 'power':
      return <NodePower node={node} />
    case 'without':
      return <NodeFailureImpact node={node} />
    case 'logs':
      return <NodeLogs key={node.meta.uid} node={node} />
    case 'spec':
      return <NodeSpec key={node.meta.uid} node={node} />
    default:
      return <Overview node={node} />
  }
}

function Overview({ node }: { node: Node }) {
  const { allocated, health, report, remote } = node.status
  // The reason for the state comes first, so that nobody has to scroll to it.
  const isImpaired = nodeState(node) === 'impaired'
  return (
    <div className="grid gap-4 lg:grid-cols-2">
      {isImpaired && <NodeConditions node={node} />}
      <MetricCharts
        path={`/v1/nodes/${node.meta.name}`}
        dashboard={`/p/default/dashboards/node?node=${node.meta.name}`}
      />
      <Panel title="Allocation">
        <div className="space-y-4">
          <AllocationMeters nodes={[node]} />
          <p className="text-dim">
            {remote
              ? `${count(allocated.vms, 'managed VM')}. The host’s other VMs are not counted.`
              : `${count(allocated.vms, 'VM')}. CPU overcommit ${node.spec.cpu_overcommit}, memory overcommit ${node.spec.memory_overcommit}, ${bytes(node.spec.memory_reserved)} reserved for the host.`}
          </p>
        </div>
      </Panel>
      <Panel title="Details">
        <DetailList
          details={
            remote
              ? [
                  ['Host name', remote.host.name],
                  [
                    'Hypervisor',
                    <Link
                      key="hypervisor"
                      to="/hypervisors/$name"
                      params={{ name: remote.hypervisor }}
                      className="link"
                    >
                      {remote.hypervisor}
                    </Link>,
                  ],
                  ['CPU', remote.host.cpu_model],
                ]
              : [
                  ['Host name', report?.hostname ?? '–'],
                  ['Version', report?.version ?? '–'],
                  ...systemDetails(node),
                  ['Agent started', report ? dateTime(report.started) : '–'],
                  ...(health
                    ? [[`${words(health.state)} since`, dateTime(health.since)] as [string, string]]
                    : []),
                  ['Created', dateTime(node.meta.created)],
                ]
          }
        />
      </Panel>
      {!isImpaired && <NodeConditions node={node} />}
      {report && report.remarks.length > 0 && (
        <Panel title="Notices" className="lg:col-span-2">
          <ul className="list-disc space-y-1 pl-5">
            {report.remarks.map((remark) => (
              <li key={remark}>{remark}</li>
            ))}
          </ul>
        </Panel>
      )}
    </div>
  )
}

function systemDetails(node: Node): [string, ReactNode][] {
  const system = node.status.report?.system
  if (!system) return []
  const reboot = system.reboot_reason ? (
    <span className="text-warn">needed: {system.reboot_reason}</span>
  ) : (
    'not needed'
  )
  return [
    ['Kernel', system.kernel],
    ['Reboot', reboot],
  ]
}

function Hardware({ node }: { node: Node }) {
  const report = node.status.report
  if (!report) return <p className="text-dim">The node has not reported yet.</p>
  return (
    <div className="grid gap-4 lg:grid-cols-2">
      <Panel title="Machine">
        <DetailList
          details={[
            ['CPU', report.cpu_model],
            ['Physical CPUs', report.cpus],
            ['Physical memory', bytes(report.memory)],
            [
              'Boot ID',
              <code key="boot" className="font-mono text-[13px]">
                {report.boot_id}
              </code>,
            ],
          ]}
        />
      </Panel>
      {report.hypervisors.map((driver) => (
        <Panel key={driver.driver} title={`${driver.driver} ${driver.version}`}>
          <DetailList
            details={[
              ['Accelerator', driver.accelerator],
              ['Reason', driver.reason],
              [
                'Guest CPU',
                driver.cpu
                  ? [`x86-64-v${driver.cpu.level}`, ...driver.cpu.features].join(' ')
                  : 'host',
              ],
              ['Capabilities', driver.powers.join(', ').replaceAll('_', ' ')],
            ]}
          />
        </Panel>
      ))}
      <NodeCells node={node} />
      <NodeNics node={node} />
      <NodeDevices node={node} />
    </div>
  )
}
