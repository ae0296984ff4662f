// Polls a load balancer's counters, and turns them into rates.
import { useQuery } from '@tanstack/react-query'
import { queryClient } from '../../api/cache'
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import { projectOf } from '../../api/refs'
import type { LoadBalancer, LoadBalancerTraffic } from '../../api/types'
import { WINDOW_MS, type Sample } from './rates'

const REFRESH_MS = 2000
const LOG_ENTRIES = 100

export interface LiveTraffic {
  latest: LoadBalancerTraffic
  /** Oldest first. */
  samples: Sample[]
}

export function useTraffic(balancer: LoadBalancer) {
  const queryKey = ['traffic', balancer.meta.uid]
  const path = `${objectPath('load-balancer', projectOf(balancer), balancer.meta.name)}/traffic?log_limit=${LOG_ENTRIES}`
  return useQuery({
    queryKey,
    queryFn: async ({ signal }): Promise<LiveTraffic> => {
      const latest = await request<LoadBalancerTraffic>('GET', path, { signal })
      const { requests, errors, rejected, connections, received_bytes, sent_bytes } = latest
      const time = Date.parse(latest.time)
      const earlier = (queryClient.getQueryData<LiveTraffic>(queryKey)?.samples ?? []).filter(
        (sample) => sample.time > time - WINDOW_MS,
      )
      return {
        latest,
        samples: [
          ...earlier,
          { time, requests, errors, rejected, connections, received_bytes, sent_bytes },
        ],
      }
    },
    refetchInterval: REFRESH_MS,
    enabled: Boolean(balancer.status.proxy),
  })
}
