// A node's allocation is derived from its VMs when it is read, so the watch stream reports no change of it.
import { useEffect } from 'react'
import { queryClient } from './cache'

const INTERVAL_MS = 3000

/** Reads the nodes again at intervals, while the page is visible. */
export function useFreshAllocations(): void {
  useEffect(() => {
    const timer = setInterval(() => {
      if (document.hidden) return
      for (const shape of ['list', 'object'])
        void queryClient.invalidateQueries({ queryKey: [shape, 'node'] }, { cancelRefetch: false })
    }, INTERVAL_MS)
    return () => clearInterval(timer)
  }, [])
}
