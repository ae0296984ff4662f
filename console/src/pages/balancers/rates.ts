// Rates from successive readings of a proxy's counters.
import type { Point } from '../../components/chart/data'

/** How much live traffic the page shows. */
export const WINDOW_MS = 120_000

export type Counter =
  'requests' | 'errors' | 'rejected' | 'connections' | 'received_bytes' | 'sent_bytes'
export type Sample = { time: number } & Record<Counter, number>

/** Per second. A counter that has fallen belongs to a new proxy process, which leaves a gap. */
export function rates(samples: Sample[], counter: Counter): Point[] {
  return samples.flatMap((sample, index): Point[] => {
    const before = samples[index - 1]
    if (!before || sample.time <= before.time) return []
    const increase = sample[counter] - before[counter]
    return [[sample.time, increase < 0 ? null : (increase * 1000) / (sample.time - before.time)]]
  })
}
