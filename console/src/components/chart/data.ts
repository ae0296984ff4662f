// The data of charts: time ranges, query variables, and series on a common time axis.

/** A time in milliseconds, and the value; `null` is a gap. */
export type Point = [time: number, value: number | null]
export type Band = [time: number, low: number, high: number]

export interface Series {
  name: string
  points: Point[]
  dashed?: boolean
}

export interface Mark {
  time: number
  label: string
}

/** The last `span` milliseconds, or those before `to`. */
export interface Range {
  span: number
  to?: number
}

const HOUR = 3_600_000
const DAY = 24 * HOUR
export const SPANS: Record<string, number> = {
  '1h': HOUR,
  '6h': 6 * HOUR,
  '24h': DAY,
  '7d': 7 * DAY,
  '30d': 30 * DAY,
  '1y': 365 * DAY,
}
const POINTS = 240

export function readRange(search: Partial<Record<string, string>>): Range {
  const [from, to] = [Number(search.from), Number(search.to)]
  if (from > 0 && to - from >= 1000 && to < 8e15) return { span: to - from, to }
  return { span: Object.entries(SPANS).find(([name]) => name === search.range)?.[1] ?? HOUR }
}

/** The times of a range query in seconds, and a window for `rate` that holds at least two stored samples. */
export function queryTimes(
  range: Range,
  now: number,
): { start: number; end: number; step: number; window: number } {
  const step = Math.max(1, Math.ceil(range.span / 1000 / POINTS))
  const end = Math.floor((range.to ?? now) / 1000)
  const start = end - Math.ceil(range.span / 1000 / step) * step
  const age = now - start * 1000
  // Older samples are downsampled to five minutes, then to an hour.
  const least = age > 35 * DAY ? 3 * 3600 : age > 7 * DAY ? 900 : 60
  return { start, end, step, window: Math.max(least, step + least / 2) }
}

/** Replaces `$name` with its value, escaped for a PromQL string. */
export function substitute(expr: string, variables: Partial<Record<string, string>>): string {
  return expr.replace(/\$(\w+)/g, (whole, name: string) => {
    const value = Object.hasOwn(variables, name) ? variables[name] : undefined
    return value === undefined ? whole : JSON.stringify(value).slice(1, -1)
  })
}

/** Fills `{{label}}` in a legend. Without a legend, lists the labels. */
export function seriesName(labels: Partial<Record<string, string>>, legend?: string): string {
  if (legend) return legend.replace(/{{(\w+)}}/g, (_, name: string) => labels[name] ?? '')
  const { __name__: metric, ...rest } = labels
  const pairs = Object.entries(rest).map(([name, value]) => `${name}=${value ?? ''}`)
  return [metric, pairs.join(', ')].filter(Boolean).join(' ') || 'value'
}

/** One point for each step, so that missing and non-finite values become gaps. */
export function onSteps(
  points: { time: string; value: string }[],
  times: { start: number; end: number; step: number },
): Point[] {
  const values = new Map(
    points.map(({ time, value }) => [Math.round(Date.parse(time) / 1000), Number(value)]),
  )
  return Array.from(
    { length: Math.floor((times.end - times.start) / times.step) + 1 },
    (_, index) => {
      const time = times.start + index * times.step
      const value = values.get(time)
      return [time * 1000, value !== undefined && Number.isFinite(value) ? value : null]
    },
  )
}

export function peak(series: Series): number {
  return series.points.reduce((most, [, value]) => Math.max(most, value ?? -Infinity), -Infinity)
}

/** The value nearest to `time`, or without a time the latest one. */
export function valueAt(series: Series, time?: number): number | null {
  if (time === undefined) return series.points.findLast(([, value]) => value !== null)?.[1] ?? null
  const [first, last] = [series.points[0], series.points.at(-1)]
  if (!first || !last || time < first[0] || time > last[0]) return null
  return series.points.reduce((best, point) =>
    Math.abs(point[0] - time) < Math.abs(best[0] - time) ? point : best,
  )[1]
}

/** Series colours that differ in both themes and for most colour-blind readers. */
const COLOURS = [
  '#4c6ef5',
  '#e8590c',
  '#12a37f',
  '#c2449e',
  '#1098c9',
  '#b08800',
  '#8467d7',
  '#7d8794',
]
export const SERIES_MAX = COLOURS.length
export const colourOf = (index: number): string => COLOURS[index % COLOURS.length] ?? ''
