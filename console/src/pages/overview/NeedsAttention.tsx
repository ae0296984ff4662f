// The overview's list of problems.
import { Link } from '@tanstack/react-router'
import { Check } from 'lucide-react'
import { useList } from '../../api/queries'
import { useNow } from '../../components/hooks'
import { Loaded } from '../../components/Page'
import { StateMark } from '../../components/StateMark'
import { needsAttention, type AttentionItem } from './attention'

export function NeedsAttention({ project }: { project: string }) {
  const vms = useList('vm', project)
  const tasks = useList('task', project)
  const pools = useList('pool', '')
  const nodes = useList('node', '')
  const alerts = useList('alert', project)
  const routes = useList('alert-route', project)
  const repositories = useList('repository', '')
  const backupKeys = useList('backup-key', project)
  const items = needsAttention({
    project,
    vms: vms.data?.items ?? [],
    tasks: tasks.data?.items ?? [],
    pools: pools.data?.items ?? [],
    nodes: nodes.data?.items ?? [],
    alerts: alerts.data?.items,
    routes: routes.data?.items,
    repositories: repositories.data?.items,
    backupKeys: backupKeys.data?.items,
    now: useNow(),
  })
  // A custom role may lack the permission to read these.
  const optional = Object.entries({
    alerts,
    'alert routes': routes,
    repositories,
    'backup keys': backupKeys,
  })
  const isSettled = optional.every(([, query]) => !query.isPending)
  const unchecked = optional.filter(([, query]) => !query.data).map(([name]) => name)
  const isKnown = vms.data && tasks.data && pools.data && nodes.data && isSettled
  return (
    <Loaded
      query={{
        data: isKnown ? items : undefined,
        error: vms.error ?? tasks.error ?? pools.error ?? nodes.error,
        refetch: () => vms.refetch(),
      }}
      rows={2}
    >
      {(list) => (
        <div className="space-y-1.5">
          {(list.length > 0 || unchecked.length === 0) && <AttentionList items={list} />}
          {unchecked.length > 0 && (
            <p className="text-dim">
              {list.length === 0 && 'No problems found. '}
              Could not check: {unchecked.join(', ')}.
            </p>
          )}
        </div>
      )}
    </Loaded>
  )
}

const MAX_ITEMS = 8

function AttentionList({ items }: { items: AttentionItem[] }) {
  if (items.length === 0)
    return (
      <p className="flex items-center gap-2 text-ok">
        <Check size={16} aria-hidden="true" /> No problems.
      </p>
    )
  return (
    <ul className="space-y-1.5">
      {items.slice(0, MAX_ITEMS).map((item) => (
        <li key={item.id} className="flex flex-wrap gap-x-3">
          <span className="w-24 shrink-0">
            <StateMark state={item.state} />
          </span>
          <Link to={item.to} className="link shrink-0">
            {item.what}
          </Link>
          <span className="min-w-0 flex-1 basis-60 text-dim">{item.text}</span>
        </li>
      ))}
      {items.length > MAX_ITEMS && (
        <li className="text-dim">and {items.length - MAX_ITEMS} more</li>
      )}
    </ul>
  )
}
