// React hooks that read lists, objects, events, the session and system information from the cache.
import { queryOptions, useQuery } from '@tanstack/react-query'
import { fetchEvents, fetchList, fetchObject, keys } from './cache'
import { asProblem, request } from './client'
import type { Catalogue, KindName, Session, System } from './types'

export const sessionQuery = queryOptions({
  queryKey: ['session'],
  queryFn: ({ signal }) => request<Session>('GET', '/v1/session', { signal }),
})

/** Whether the user has a system-wide role; `true` until the session is loaded. */
export function useSystemRole(): boolean {
  return useQuery(sessionQuery).data?.system !== false
}

/** The cluster's name. One that has none goes by its address, so that two consoles never look alike. */
export function useClusterName(): string {
  return useQuery(sessionQuery).data?.cluster_name ?? location.host
}

export const systemQuery = queryOptions({
  queryKey: ['system'],
  queryFn: ({ signal }) => request<System>('GET', '/v1/system', { signal }),
})

/** Fetched once: it changes only with the server's settings. */
export const catalogueQuery = queryOptions({
  queryKey: ['catalogue'],
  queryFn: ({ signal }) => request<Catalogue>('GET', '/v1/catalogue', { signal }),
  staleTime: Infinity,
  retry: false,
})

export function useList<K extends KindName>(kind: K, project: string) {
  return useQuery({
    queryKey: keys.list(kind, project),
    queryFn: ({ signal }) => fetchList(kind, project, signal),
  })
}

export function useObject<K extends KindName>(kind: K, project: string, name: string) {
  return useQuery({
    queryKey: keys.object(kind, project, name),
    queryFn: ({ signal }) => fetchObject(kind, project, name, signal),
  })
}

/** Whether a query has nothing to show, for another reason than a missing permission. */
export function hasFailed({ data, error }: { data: unknown; error: Error | null }): boolean {
  return data === undefined && error !== null && asProblem(error).status !== 403
}

/** Newest first. `object` is `vm/web`, or empty for all of the project. */
export function useEvents(project: string, object = '') {
  return useQuery({
    queryKey: keys.events(project, object),
    queryFn: ({ signal }) => fetchEvents(project, object, signal),
  })
}
