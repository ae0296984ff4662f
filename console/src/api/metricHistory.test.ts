import { expect, test } from 'vitest'
import { columns, extent, mergeHistory } from './metricHistory'
import type { MetricSample, Metrics } from './types'

const NOON = Date.parse('2030-01-31T12:00:00Z')
const point = (seconds: number, cpu?: number): MetricSample => ({
  time: new Date(NOON + seconds * 1000).toISOString(),
  cpu,
})
const history = (...points: MetricSample[]): Metrics => ({
  step: 15,
  cpus: 2,
  memory_max: 1,
  now: points.at(-1),
  points,
})

test('new samples replace those with the same time, and old ones expire', () => {
  const merged = mergeHistory(
    history(point(0, 1), point(15, 2)),
    history(point(15, 3), point(30, 4)),
  )
  expect(merged.points.map((item) => item.cpu)).toEqual([1, 3, 4])
  const later = mergeHistory(merged, history(point(3615, 9)))
  expect(later.points.map((item) => item.cpu)).toEqual([4, 9])
})

test('an empty response keeps the history while running, and clears it otherwise', () => {
  const known = history(point(0, 1))
  expect(mergeHistory(known, { ...history(), now: point(5, 1) }).points).toHaveLength(1)
  expect(mergeHistory(known, history()).points).toHaveLength(0)
})

test('a gap breaks the line, and missing values are not zero', () => {
  const [times, cpu, memory] = columns(history(point(0, 1), point(15, 2), point(120, 3)), [
    'cpu',
    'memory',
  ])
  expect(times.map((time) => time - NOON / 1000)).toEqual([0, 15, 30, 120])
  expect(cpu).toEqual([1, 2, null, 3])
  expect(memory).toEqual([null, null, null, null])
})

test('a metric without samples has no extent', () => {
  const all = history(point(0, 7), point(15, 3))
  expect(extent(all, 'cpu')).toEqual({ now: 3, most: 7 })
  expect(extent(all, 'network_sent')).toBeUndefined()
})
