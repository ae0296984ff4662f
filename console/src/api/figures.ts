// Queries for VM and node metrics. Polling fetches only the new samples.
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { request } from './client'
import { mergeHour } from './hour'
import type { FigureList, Figures } from './types'

/** The server's sampling interval. */
export const FIGURES_EVERY_MS = 5000

/** `path` is the API path of the VM or node. */
export function useHour(path: string) {
  const cache = useQueryClient()
  const queryKey = ['figures', path]
  return useQuery({
    queryKey,
    queryFn: async ({ signal }) => {
      const known = cache.getQueryData<Figures>(queryKey)
      const last = known?.points.at(-1)?.time
      const since = last ? `?since=${encodeURIComponent(last)}` : ''
      return mergeHour(known, await request<Figures>('GET', `${path}/figures${since}`, { signal }))
    },
    refetchInterval: FIGURES_EVERY_MS,
    // Cached samples may be far out of date when the user returns to the page.
    gcTime: 0,
    retry: false,
  })
}

export function useNodeFigures() {
  return useQuery({
    queryKey: ['figures', 'nodes'],
    queryFn: ({ signal }) => request<FigureList>('GET', '/v1/figures', { signal }),
    refetchInterval: FIGURES_EVERY_MS,
    retry: false,
  })
}
