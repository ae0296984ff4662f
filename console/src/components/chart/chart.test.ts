import { expect, test } from 'vitest'
import { onSteps, queryTimes, readRange, seriesName, SPANS, substitute } from './data'
import { formatValue } from './units'

test('every range has about 240 steps and a window that spans two stored samples', () => {
  const now = Date.parse('2030-01-31T12:00:00Z')
  for (const span of Object.values(SPANS)) {
    const { start, end, step, window } = queryTimes({ span }, now)
    expect((end - start) / step).toBe(240)
    expect(window).toBeGreaterThan(step)
  }
  expect(queryTimes({ span: 3_600_000, to: now - 40 * 86_400_000 }, now).window).toBe(3 * 3600)
})

test('an invalid range in the URL means the last hour', () => {
  for (const search of [
    {},
    { range: 'constructor' },
    { from: '5000', to: '1' },
    { from: 'x', to: 'y' },
  ])
    expect(readRange(search)).toEqual({ span: 3_600_000 })
})

test('a variable cannot end its string', () => {
  expect(substitute('x{vm="$vm"}[$w] $1', { vm: 'a"} or y{b="\\', w: '1m' })).toBe(
    'x{vm="a\\"} or y{b=\\"\\\\"}[1m] $1',
  )
})

test('missing and infinite values are gaps', () => {
  const points = [
    { time: '1970-01-01T00:00:10Z', value: '1.5' },
    { time: '1970-01-01T00:00:30Z', value: '+Inf' },
  ]
  expect(onSteps(points, { start: 10, end: 30, step: 10 })).toEqual([
    [10_000, 1.5],
    [20_000, null],
    [30_000, null],
  ])
})

test('values and names are readable', () => {
  expect([
    formatValue(0.00123, 'seconds'),
    formatValue(0.256, 'ratio'),
    formatValue(-2048, 'bytes/s'),
    formatValue(12_345, 'number'),
  ]).toEqual(['1.23 ms', '25.6 %', '−2 KiB/s', '12.3k'])
  expect([
    seriesName({ vm: 'db' }, '{{vm}} read'),
    seriesName({ __name__: 'up', node: 'n1' }),
    seriesName({}),
  ]).toEqual(['db read', 'up node=n1', 'value'])
})
