// Runs the watch stream for the current project and exposes its connection state.
import { useEffect, useSyncExternalStore } from 'react'
import { applyChanges, queryClient } from '../api/cache'
import { LiveStream, type LiveState } from '../api/live'
import { sessionQuery, systemQuery } from '../api/queries'

let current: LiveState = { state: 'closed' }
const listeners = new Set<() => void>()

function publish(state: LiveState): void {
  current = state
  for (const listener of listeners) listener()
}

export function useLiveState(): LiveState {
  return useSyncExternalStore(
    (listener) => {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
    () => current,
  )
}

/** Drops cached lists when the project changes, because they would miss updates. */
export function useLiveStream(project: string, signedOut: () => void): void {
  useEffect(() => {
    const revision = queryClient.getQueryData(systemQuery.queryKey)?.revision ?? 0
    const user = queryClient.getQueryData(sessionQuery.queryKey)?.user ?? ''
    const stream = new LiveStream({ user, project }, revision, {
      changes: applyChanges,
      state: publish,
      signedOut,
    })
    return () => {
      stream.close()
      queryClient.removeQueries({
        predicate: (query) => ['list', 'object', 'events'].includes(String(query.queryKey[0])),
        type: 'inactive',
      })
      void queryClient.invalidateQueries()
    }
  }, [project, signedOut])
}
