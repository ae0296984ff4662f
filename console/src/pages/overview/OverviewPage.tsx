// The overview: problems, capacity and recent activity.
import { Link } from '@tanstack/react-router'
import { useNodeMetrics } from '../../api/metrics'
import { useEvents, useList, useSystemRole } from '../../api/queries'
import type { Node, Pool, Vm } from '../../api/types'
import { useFreshAllocations } from '../../api/useFreshAllocations'
import { newestFirst } from '../../app/frame/drawerTasks'
import { useProject } from '../../app/project'
import { ButtonLink } from '../../components/Button'
import { CommandLine } from '../../components/Copy'
import { EventList } from '../../components/EventList'
import { bytes, count, cpus } from '../../components/format'
import { useNow } from '../../components/hooks'
import { AllocationMeters } from '../../components/node/Allocation'
import { acceleratorOf } from '../../components/node/capacity'
import { Empty, Loaded, Meter, Page, Panel } from '../../components/Page'
import { ProblemBox } from '../../components/Problem'
import { nodeState, vmState } from '../../components/state'
import { StateMark } from '../../components/StateMark'
import { actionBeforeTarget } from '../../components/task/progress'
import { taskMark, TaskProgress, TaskTarget, took } from '../../components/task/TaskSummary'
import { NeedsAttention } from './NeedsAttention'
import { OverviewCharts } from './OverviewCharts'

export function OverviewPage() {
  useFreshAllocations()
  const project = useProject()
  const vms = useList('vm', project)
  const tasks = useList('task', project)
  const pools = useList('pool', '')
  const nodes = useList('node', '')
  const system = useSystemRole()
  const known = [vms, tasks, pools, nodes].every((query) => query.isFetched)
  return (
    <Page title="Overview">
      <div className="grid gap-4 lg:grid-cols-2">
        <Panel title="Needs attention" className="lg:col-span-2">
          <NeedsAttention />
        </Panel>
        {system && (
          <Panel title="Allocation">
            <Loaded query={nodes} rows={3}>
              {(list) => (
                <Loaded query={pools} rows={3}>
                  {({ items }) => (
                    <Capacity
                      nodes={list.items.filter((node) => !node.status.remote)}
                      pools={items}
                    />
                  )}
                </Loaded>
              )}
            </Loaded>
          </Panel>
        )}
        <Panel
          title="VMs"
          actions={
            <Link to="/p/$project/vms" params={{ project }} className="link">
              All VMs
            </Link>
          }
        >
          <Loaded query={vms} rows={3}>
            {(list) => <VmCounts vms={list.items} project={project} />}
          </Loaded>
        </Panel>
        {system && (
          <Panel
            title="Nodes"
            actions={
              <Link to="/nodes" className="link">
                All nodes
              </Link>
            }
          >
            <Loaded query={nodes} rows={2}>
              {(list) => (
                <>
                  <InUse />
                  <NodeLines nodes={list.items} />
                </>
              )}
            </Loaded>
          </Panel>
        )}
        <Panel
          title="Recent tasks"
          actions={
            <Link to="/p/$project/tasks" params={{ project }} className="link">
              All tasks
            </Link>
          }
        >
          <LastTasks project={project} />
        </Panel>
        {known && <OverviewCharts project={project} system={system} />}
        <Panel
          title="Recent events"
          className="lg:col-span-2"
          actions={
            <Link to="/p/$project/events" params={{ project }} className="link">
              All events
            </Link>
          }
        >
          <LastEvents project={project} />
        </Panel>
      </div>
    </Page>
  )
}

function Capacity({ nodes, pools }: { nodes: Node[]; pools: Pool[] }) {
  return (
    <div className="space-y-4">
      <AllocationMeters nodes={nodes} />
      {pools.map((pool) => {
        const usage = pool.status.usage
        if (!usage) return null
        const provisioned = pool.status.provisioned ?? undefined
        const text = `${provisioned === undefined ? '–' : bytes(provisioned)} provisioned / ${bytes(usage.total)} capacity / ${bytes(usage.total - usage.free)} used`
        return (
          <Meter
            key={pool.meta.uid}
            label={`Pool ${pool.meta.name}`}
            used={provisioned ?? 0}
            total={usage.total}
            text={text}
          />
        )
      })}
    </div>
  )
}

function VmCounts({ vms, project }: { vms: Vm[]; project: string }) {
  if (vms.length === 0)
    return (
      <Empty
        text="No VMs yet."
        action={
          <ButtonLink
            to="/p/$project/launch"
            requires="vm:create"
            params={{ project }}
            variant="primary"
          >
            Launch the first one
          </ButtonLink>
        }
        command={<CommandLine text="novacron launch micro hello" />}
      />
    )
  const states = Map.groupBy(vms, vmState)
  return (
    <ul className="grid grid-cols-2 gap-2">
      {[...states]
        .sort((a, b) => b[1].length - a[1].length)
        .map(([state, members]) => (
          <li key={state}>
            <Link
              to="/p/$project/vms"
              params={{ project }}
              search={{ state }}
              className="flex items-baseline gap-3 rounded-md p-2 hover:bg-hover"
            >
              <span className="text-2xl font-semibold">{members.length}</span>
              <StateMark state={state} />
            </Link>
          </li>
        ))}
    </ul>
  )
}

/** Current usage across all nodes. */
function InUse() {
  const { data, error, refetch } = useNodeMetrics()
  if (!data && error) return <ProblemBox error={error} retry={() => void refetch()} />

  const items = data?.items.filter((item) => item.now) ?? []
  // A node that has just started has no CPU rate yet; do not count it as zero.
  const rated = items.filter((item) => item.now?.cpu != null)
  const sum = (of: (item: (typeof items)[number]) => number | null | undefined, all = items) =>
    all.reduce((total, item) => total + (of(item) ?? 0), 0)
  const [cpu, cpuMax] = [
    sum((item) => item.now?.cpu, rated),
    sum((item) => item.cpus, rated) * 1000,
  ]
  const [memory, memoryMax] = [sum((item) => item.now?.memory), sum((item) => item.memory_max)]
  if (items.length === 0) return null
  return (
    <div className="mb-4 space-y-4">
      {rated.length > 0 && (
        <Meter
          label="CPU in use"
          used={cpu}
          total={cpuMax}
          text={`${cpus(cpu)} of ${count(cpuMax / 1000, 'CPU')}`}
        />
      )}
      <Meter
        label="Memory in use"
        used={memory}
        total={memoryMax}
        text={`${bytes(memory)} of ${bytes(memoryMax)}`}
      />
    </div>
  )
}

function NodeLines({ nodes }: { nodes: Node[] }) {
  return (
    <ul className="space-y-1.5">
      {nodes.slice(0, 8).map((node) => (
        <li key={node.meta.uid} className="flex gap-3">
          <span className="w-20 shrink-0">
            <StateMark state={nodeState(node)} />
          </span>
          <Link
            to="/nodes/$name"
            params={{ name: node.meta.name }}
            className="link min-w-0 flex-1 truncate"
          >
            {node.meta.name}
          </Link>
          <span className="text-dim">{acceleratorOf(node)}</span>
          <span className="w-16 text-right">{count(node.status.allocated.vms, 'VM')}</span>
        </li>
      ))}
    </ul>
  )
}

function LastTasks({ project }: { project: string }) {
  const now = useNow()
  const query = useList('task', project)
  return (
    <Loaded query={query} rows={3}>
      {(list) => (
        <ul className="space-y-1.5">
          {newestFirst(list.items)
            .slice(0, 6)
            .map((task) => (
              <li key={task.meta.uid} className="flex gap-3">
                <span className="w-24 shrink-0">{taskMark(task)}</span>
                <span className="min-w-0 flex-1 truncate">
                  {actionBeforeTarget(task)} <TaskTarget task={task} />
                </span>
                <TaskProgress task={task} />
                <span className="text-dim">{took(task, now)}</span>
              </li>
            ))}
          {list.items.length === 0 && <li className="text-dim">No tasks yet.</li>}
        </ul>
      )}
    </Loaded>
  )
}

function LastEvents({ project }: { project: string }) {
  const query = useEvents(project)
  return (
    <Loaded query={query} rows={3}>
      {(events) =>
        events.length === 0 ? (
          <p className="text-dim">No events yet.</p>
        ) : (
          <div className="-mx-3">
            <EventList events={events.slice(0, 8)} brief />
          </div>
        )
      }
    </Loaded>
  )
}
