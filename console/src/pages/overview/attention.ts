// Finds the problems that the overview lists under "Needs attention".
import type {
  Alert,
  AlertRoute,
  BackupKey,
  Node,
  Pool,
  Repository,
  Task,
  Vm,
} from '../../api/types'
import { alertState, withoutCopies } from '../../components/alertState'
import { taskTargetHref } from '../../components/href'
import { taskTitle } from '../../components/task/progress'

export interface AttentionItem {
  id: string
  state: string
  what: string
  text: string
  to: string
}

interface AttentionInput {
  project: string
  vms: Vm[]
  tasks: Task[]
  pools: Pool[]
  nodes: Node[]
  alerts?: Alert[]
  routes?: AlertRoute[]
  repositories?: Repository[]
  backupKeys?: BackupKey[]
  now: number
}

const DAY_MS = 86_400_000
const NEARLY_FULL = 0.9
/** A new VM is expected to be pending for this long. */
const PENDING_MS = 10_000

export function needsAttention(input: AttentionInput): AttentionItem[] {
  return [
    ...alertItems(input),
    ...vmItems(input),
    ...nodeItems(input.nodes),
    ...poolItems(input.pools),
    ...routeItems(input),
    ...repositoryItems(input),
    ...backupKeyItems(input),
    ...taskItems(input),
  ]
}

function alertItems({ alerts = [], project }: AttentionInput): AttentionItem[] {
  // Lost nodes and full pools have items of their own.
  const firing = withoutCopies(alerts).filter(
    (alert) =>
      alertState(alert) === 'firing' && !['node-down', 'pool-filling'].includes(alert.spec.rule),
  )
  return firing.map((alert) => ({
    id: alert.meta.uid,
    state: alert.spec.severity,
    what: `Alert ${alert.spec.rule}`,
    text: alert.status.evaluation?.summary ?? '',
    to: `/p/${project}/alerts`,
  }))
}

function routeItems({ routes = [], project }: AttentionInput): AttentionItem[] {
  return routes.flatMap(({ meta, status }) => {
    const error = status.delivery?.error
    if (!error) return []
    return {
      id: meta.uid,
      state: 'failed',
      what: `Alert route ${meta.name}`,
      text: `the last notification was not delivered: ${error}`,
      to: `/p/${project}/alert-routes`,
    }
  })
}

function repositoryItems({ repositories = [], project }: AttentionInput): AttentionItem[] {
  return repositories
    .filter(({ status }) => status.state === 'failed')
    .map(({ meta, status }) => ({
      id: meta.uid,
      state: 'failed',
      what: `Repository ${meta.name}`,
      text: status.reason ?? 'cannot be used',
      to: `/p/${project}/repositories`,
    }))
}

function backupKeyItems({ backupKeys = [], project }: AttentionInput): AttentionItem[] {
  return backupKeys
    .filter(({ status }) => !status.exported)
    .map(({ meta }) => ({
      id: meta.uid,
      state: 'warning',
      what: `Backup key ${meta.name}`,
      text: 'has never been exported, so its backups would be lost with the cluster',
      to: `/p/${project}/backup-keys`,
    }))
}

function vmItems({ vms, project, now }: AttentionInput): AttentionItem[] {
  const unhealthy = vms.filter((vm) => {
    const { state, reason } = vm.status
    if (state === 'failed' || state === 'unknown') return true
    // A pause requested by a user has no reason; one caused by a full disk does.
    if (state === 'paused') return reason !== undefined && vm.spec.run !== 'paused'
    return state === 'pending' && now - Date.parse(vm.meta.created) > PENDING_MS
  })
  return unhealthy.map((vm) => ({
    id: vm.meta.uid,
    state: vm.status.state,
    what: `VM ${vm.meta.name}`,
    text: vm.status.reason ?? 'reason unknown; check its events and logs',
    to: `/p/${project}/vms/${vm.meta.name}`,
  }))
}

function taskItems({ tasks, project, now }: AttentionInput): AttentionItem[] {
  const failed = tasks.filter(
    (task) =>
      task.status.state === 'failed' &&
      now - Date.parse(task.status.outcome?.finished ?? task.meta.created) < DAY_MS,
  )
  return failed.map((task) => ({
    id: task.meta.uid,
    state: 'failed',
    what: taskTitle(task),
    text: task.status.outcome?.error?.message ?? 'the task failed',
    to: taskTargetHref(task) ?? `/p/${project}/tasks`,
  }))
}

function poolItems(pools: Pool[]): AttentionItem[] {
  return pools.flatMap((pool) => {
    const base = { id: pool.meta.uid, what: `Pool ${pool.meta.name}`, to: '/pools' }
    if (pool.status.state === 'failed')
      return [{ ...base, state: 'failed', text: pool.status.reason ?? 'cannot be used' }]
    const usage = pool.status.usage
    if (!usage || usage.total === 0) return []
    const share = 1 - usage.free / usage.total
    return share < NEARLY_FULL
      ? []
      : [{ ...base, state: 'warning', text: `${Math.round(share * 100)} % full` }]
  })
}

/** Empty for states that need no attention. */
const NODE_PROBLEMS = {
  ready: '',
  maintenance: '',
  unknown: 'has not reported or is not a cluster member',
  suspect: 'is not responding',
  lost: 'is not responding and its lease has expired',
  fenced: 'was confirmed as powered off',
}

function nodeItems(nodes: Node[]): AttentionItem[] {
  return nodes
    .filter((node) => NODE_PROBLEMS[node.status.state] !== '')
    .map((node) => ({
      id: node.meta.uid,
      state: node.status.state,
      what: `Node ${node.meta.name}`,
      text: NODE_PROBLEMS[node.status.state],
      to: `/nodes/${node.meta.name}`,
    }))
}
