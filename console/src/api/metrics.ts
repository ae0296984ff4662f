// Queries for VM and node metrics. Polling fetches only the new samples.
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { request } from './client'
import { mergeHistory } from './metricHistory'
import type { MetricList, Metrics } from './types'

/** The server's sampling interval. */
export const METRICS_INTERVAL_MS = 5000

/** `path` is the API path of the VM or node. */
export function useMetricHistory(path: string) {
  const cache = useQueryClient()
  const queryKey = ['metrics', path]
  return useQuery({
    queryKey,
    queryFn: async ({ signal }) => {
      const known = cache.getQueryData<Metrics>(queryKey)
      const last = known?.points.at(-1)?.time
      const since = last ? `?since=${encodeURIComponent(last)}` : ''
      return mergeHistory(
        known,
        await request<Metrics>('GET', `${path}/figures${since}`, { signal }),
      )
    },
    refetchInterval: METRICS_INTERVAL_MS,
    // Cached samples may be far out of date when the user returns to the page.
    gcTime: 0,
    retry: false,
  })
}

export function useNodeMetrics() {
  return useQuery({
    queryKey: ['metrics', 'nodes'],
    queryFn: ({ signal }) => request<MetricList>('GET', '/v1/figures', { signal }),
    refetchInterval: METRICS_INTERVAL_MS,
    retry: false,
  })
}
