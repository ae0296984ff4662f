// The list of nodes.
import { Link } from '@tanstack/react-router'
import { useNodeMetrics } from '../../api/metrics'
import { useList } from '../../api/queries'
import type { Node } from '../../api/types'
import { useFreshAllocations } from '../../api/useFreshAllocations'
import { Dash } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { usedOf } from '../../components/format'
import { CpuSparkline } from '../../components/metrics/Sparkline'
import { AllocationCell } from '../../components/node/Allocation'
import { acceleratorOf } from '../../components/node/capacity'
import { Empty } from '../../components/Page'
import { nodeState } from '../../components/state'
import { StateMark } from '../../components/StateMark'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { holdOf } from './hold'

const HELD = 'guests held stopped'
const NEEDS_REBOOT = 'needs reboot'

const rebootReason = (node: Node) => node.status.report?.system?.reboot_reason ?? undefined

const COLUMNS: Column<Node>[] = [
  {
    id: 'state',
    title: 'State',
    width: '7.5rem',
    narrow: true,
    sort: (node) => nodeState(node),
    cell: (node) => <StateMark state={nodeState(node)} />,
  },
  {
    id: 'name',
    title: 'Name',
    narrow: true,
    sort: (node) => node.meta.name,
    cell: (node) => (
      <>
        <Link
          to="/nodes/$name"
          params={{ name: node.meta.name }}
          className="font-medium hover:text-accent"
        >
          {node.meta.name}
        </Link>
        {holdOf(node) && <span className="ml-2 text-warn">{HELD}</span>}
        {rebootReason(node) && (
          <span className="ml-2 text-xs text-warn" title={rebootReason(node)}>
            {NEEDS_REBOOT}
          </span>
        )}
      </>
    ),
  },
  {
    id: 'accelerator',
    title: 'Accelerator',
    width: '7rem',
    choice: 'shown',
    sort: acceleratorOf,
    cell: (node) => acceleratorOf(node) || <Dash />,
  },
  {
    id: 'cpu',
    title: 'CPUs allocated',
    width: '9rem',
    right: true,
    choice: 'shown',
    sort: (node) => node.status.allocated.cpu,
    cell: (node) => <AllocationCell node={node} resource="cpu" />,
  },
  {
    id: 'memory',
    title: 'Memory allocated',
    width: '10.5rem',
    right: true,
    choice: 'shown',
    sort: (node) => node.status.allocated.memory,
    cell: (node) => <AllocationCell node={node} resource="memory" />,
  },
  {
    id: 'use',
    title: 'CPU usage',
    width: '7.5rem',
    right: true,
    choice: 'shown',
    cell: (node) => <NodeCpu name={node.meta.name} />,
  },
  {
    id: 'used',
    title: 'Memory usage',
    width: '8rem',
    right: true,
    choice: 'shown',
    cell: (node) => <NodeMemory name={node.meta.name} />,
  },
  {
    id: 'vms',
    title: 'VMs',
    width: '4rem',
    right: true,
    narrow: true,
    sort: (node) => node.status.allocated.vms,
    cell: (node) => node.status.allocated.vms,
  },
  {
    id: 'version',
    title: 'Version',
    width: '5rem',
    choice: 'shown',
    cell: (node) => node.status.report?.version ?? <Dash />,
  },
]

function useMetricsOf(name: string) {
  return useNodeMetrics().data?.items.find((item) => item.name === name)
}

function NodeCpu({ name }: { name: string }) {
  return <CpuSparkline summary={useMetricsOf(name)} />
}

function NodeMemory({ name }: { name: string }) {
  const metrics = useMetricsOf(name)
  const used = metrics?.now?.memory
  return metrics && used !== undefined && used !== null ? (
    usedOf(used, metrics.memory_max)
  ) : (
    <Dash />
  )
}

export function NodesPage() {
  useFreshAllocations()
  return (
    <ListPage
      title="Nodes"
      id="nodes"
      query={useList('node', '')}
      columns={COLUMNS}
      href={(node) => `/nodes/${node.meta.name}`}
      texts={(node) => [
        nodeState(node),
        acceleratorOf(node),
        node.status.report?.hostname ?? '',
        holdOf(node) ? HELD : '',
        rebootReason(node) ? NEEDS_REBOOT : '',
      ]}
      signature={(node) =>
        [nodeState(node), node.status.allocated.vms, holdOf(node)?.number].join('|')
      }
      empty={
        <Empty
          text="No node has reported yet. A daemon registers its node when it starts."
          command={<CommandLine text="novacron doctor" />}
        />
      }
    />
  )
}
