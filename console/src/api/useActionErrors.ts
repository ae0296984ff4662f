// Why the server would refuse actions on a VM or volume now.
import { useQuery } from '@tanstack/react-query'
import { request } from './client'
import { objectPath } from './kinds'
import { projectOf } from './refs'
import type { AvailableActions, Vm, Volume } from './types'

export type ActionTarget = { kind: 'vm'; object: Vm } | { kind: 'volume'; object: Volume }

const REFRESH_MS = 1000

/** The messages by action name. Until the server has answered, no action counts as refused. */
export function useActionErrors(target: ActionTarget | undefined): Map<string, string> {
  const path = target && objectPath(target.kind, projectOf(target.object), target.object.meta.name)
  const { data } = useQuery({
    queryKey: ['actions', path],
    queryFn: ({ signal }) => request<AvailableActions>('GET', `${path}/actions`, { signal }),
    enabled: path !== undefined,
    refetchInterval: REFRESH_MS,
    gcTime: 0,
  })

  const errors = new Map<string, string>()
  for (const { name, error } of data?.items ?? []) {
    if (error) errors.set(name, error.message)
  }
  return errors
}
