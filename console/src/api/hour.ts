// Merges metric samples into a one-hour history and converts it to chart columns.
import type { Figure, Figures } from './types'

export const HOUR_MS = 3_600_000

/** New samples replace those with the same time; samples older than an hour are dropped. */
export function mergeHour(known: Figures | undefined, news: Figures): Figures {
  const first = news.points[0]
  if (!known || !first) return known && news.now ? { ...news, points: known.points } : news
  const before = known.points.filter((point) => Date.parse(point.time) < Date.parse(first.time))
  const points = [...before, ...news.points]
  const end = Date.parse(points.at(-1)?.time ?? first.time)
  return { ...news, points: points.filter((point) => Date.parse(point.time) > end - HOUR_MS) }
}

export type Quantity = Exclude<keyof Figure, 'time'>

/**
 * Returns times in seconds and one column per metric. A gap in the samples inserts nulls, which break the line instead
 * of drawing it to zero.
 */
export function columns(hour: Figures, quantities: readonly Quantity[]): [number[], ...(number | null)[][]] {
  const times: number[] = []
  const values: (number | null)[][] = quantities.map(() => [])
  for (const point of hour.points) {
    const time = Date.parse(point.time) / 1000
    const last = times.at(-1)
    if (last !== undefined && time - last > hour.step * 1.5) {
      times.push(last + hour.step)
      for (const column of values) column.push(null)
    }
    times.push(time)
    quantities.forEach((quantity, at) => values[at]?.push(point[quantity] ?? null))
  }
  return [times, ...values]
}

/** The current and maximum value, or `undefined` if there are no samples. */
export function extent(hour: Figures, quantity: Quantity): { now: number | undefined; most: number } | undefined {
  const known = hour.points.flatMap((point) => point[quantity] ?? [])
  const now = hour.now?.[quantity] ?? undefined
  if (known.length === 0 && now === undefined) return undefined
  return { now, most: Math.max(now ?? 0, ...known) }
}
