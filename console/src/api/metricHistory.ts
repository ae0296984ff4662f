// Merges metric samples into a one-hour history and converts it to chart columns.
import type { MetricSample, Metrics } from './types'

export const HOUR_MS = 3_600_000

/** New samples replace those with the same time; samples older than an hour are dropped. */
export function mergeHistory(known: Metrics | undefined, update: Metrics): Metrics {
  const first = update.points[0]
  if (!known || !first) return known && update.now ? { ...update, points: known.points } : update
  const before = known.points.filter((point) => Date.parse(point.time) < Date.parse(first.time))
  const points = [...before, ...update.points]
  const end = Date.parse(points.at(-1)?.time ?? first.time)
  return { ...update, points: points.filter((point) => Date.parse(point.time) > end - HOUR_MS) }
}

export type MetricName = Exclude<keyof MetricSample, 'time'>

/**
 * Returns times in seconds and one column per metric. A gap in the samples inserts nulls, which break the line instead
 * of drawing it to zero.
 */
export function columns(
  history: Metrics,
  quantities: readonly MetricName[],
): [number[], ...(number | null)[][]] {
  const times: number[] = []
  const values: (number | null)[][] = quantities.map(() => [])
  for (const point of history.points) {
    const time = Date.parse(point.time) / 1000
    const last = times.at(-1)
    if (last !== undefined && time - last > history.step * 1.5) {
      times.push(last + history.step)
      for (const column of values) column.push(null)
    }
    times.push(time)
    quantities.forEach((quantity, at) => values[at]?.push(point[quantity] ?? null))
  }
  return [times, ...values]
}

/** The current and maximum value, or `undefined` if there are no samples. */
export function extent(
  history: Metrics,
  quantity: MetricName,
): { now: number | undefined; most: number } | undefined {
  const known = history.points.flatMap((point) => point[quantity] ?? [])
  const now = history.now?.[quantity] ?? undefined
  if (known.length === 0 && now === undefined) return undefined
  return { now, most: Math.max(now ?? 0, ...known) }
}
