// The events that charts mark: migrations, backups, restarts, lost nodes and alerts.
import { useQuery } from '@tanstack/react-query'
import { request } from '../../api/client'
import type { ClusterEvent, Page } from '../../api/types'
import type { Mark, Range } from './data'

const VM_EVENTS = [
  'vm.migrated',
  'vm.started',
  'vm.crashed',
  'backup.completed',
  'backup.failed',
  'alert.fired',
]
const CLUSTER_EVENTS = ['vm.migrated', 'node.lost', 'node.drain', 'backup.failed', 'alert.fired']
/** Per kind of event. */
const LIMIT = '100'
const NO_MARKS: Mark[] = []

/** The marks of a project, or without one of the cluster. With `about`, only events that name that object. Newest first. */
export function useMarks(range: Range, project?: string, about?: string): Mark[] {
  const query = useQuery({
    queryKey: ['marks', range, project, about],
    queryFn: async ({ signal }): Promise<Mark[]> => {
      const until = range.to ?? Date.now()
      const base = project ? `/v1/projects/${encodeURIComponent(project)}` : '/v1'
      const list = (action: string) => {
        const parameters = new URLSearchParams({
          action,
          limit: LIMIT,
          since: new Date(until - range.span).toISOString(),
        })
        if (range.to) parameters.set('until', new Date(until).toISOString())
        if (project && about && action.startsWith('vm.')) parameters.set('object', `vm/${about}`)
        return request<Page<ClusterEvent>>('GET', `${base}/history/events?${parameters}`, {
          signal,
        })
      }
      const events = (await Promise.all((project ? VM_EVENTS : CLUSTER_EVENTS).map(list))).flatMap(
        (page) => page.items,
      )
      const names = (event: ClusterEvent) =>
        !about || event.object?.name === about || event.text.split(/[^\w-]+/).includes(about)
      return events
        .filter(names)
        .map((event) => ({ time: Date.parse(event.time), label: event.text }))
        .sort((a, b) => b.time - a.time)
    },
    refetchInterval: range.to === undefined && 60_000,
    gcTime: 0,
  })
  return query.data ?? NO_MARKS
}
