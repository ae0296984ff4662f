// The API types of anomalies and forecasts, and their conversion for charts.
import type { components } from '../../api/schema'
import type { Band, Point, Series } from '../../components/chart/data'
import { formatValue, type Unit } from '../../components/chart/units'

type S = components['schemas']
export type Anomaly = S['Anomaly']
export type Forecast = S['Forecast']
export type ForecastRequest = S['ForecastRequest']
export type CapacityPlan = S['CapacityPlan']
export type Recommendation = S['Recommendation']
export type RecommendationList = S['RecommendationList']
export type ResourceMetric = S['ResourceMetric']
type SeriesUnit = S['SeriesUnit']

export const METRICS: Record<ResourceMetric, string> = {
  cpu: 'CPU use',
  cpu_steal: 'CPU steal',
  memory: 'Memory use',
  disk_latency: 'Disk latency',
  disk_read: 'Disk reads',
  disk_write: 'Disk writes',
  network: 'Network traffic',
}

const UNITS: Record<SeriesUnit, Unit> = {
  number: 'number',
  ratio: 'ratio',
  seconds: 'seconds',
  bytes: 'bytes',
  bytes_per_second: 'bytes/s',
  cpus: 'number',
}

export const chartUnit = (unit: SeriesUnit): Unit => UNITS[unit]

export const format = (value: number, unit: SeriesUnit): string => formatValue(value, UNITS[unit])

/** The measured values, then the forecast with its interval. Missing steps are gaps. */
export function forecastChart({ history, points, step }: Forecast): {
  series: Series[]
  band: Band[]
  from: number
  to: number
} {
  const later = points.flatMap(({ time, actual }) =>
    actual === null || actual === undefined ? [] : [{ time, value: actual }],
  )
  const measured: Point[] = []
  for (const { time, value } of [...history, ...later]) {
    const [now, last] = [Date.parse(time), measured.at(-1)]
    if (last && now - last[0] > 1500 * step) measured.push([last[0] + 1000 * step, null])
    measured.push([now, value])
  }
  const band = points.map(({ time, lower, upper }): Band => [Date.parse(time), lower, upper])
  const predicted = points.map(({ time, value }): Point => [Date.parse(time), value])
  const series: Series[] = [
    { name: 'Measured', points: measured },
    { name: 'Forecast', points: predicted, dashed: true },
  ]
  return {
    series,
    band,
    from: (measured[0] ?? predicted[0])?.[0] ?? 0,
    to: predicted.at(-1)?.[0] ?? 0,
  }
}
