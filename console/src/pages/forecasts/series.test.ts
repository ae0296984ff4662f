import { expect, test } from 'vitest'
import { forecastChart, type Forecast } from './series'

const at = (minute: number): string => new Date(minute * 60_000).toISOString()

test('what happened continues the measured line, and a missing step is a gap', () => {
  const forecast: Forecast = {
    unit: 'ratio',
    step: 60,
    level: 0.9,
    model: 'naive',
    seasons: [],
    trained_from: at(0),
    trained_to: at(3),
    warnings: [],
    history: [
      { time: at(0), value: 1 },
      { time: at(3), value: 2 },
    ],
    points: [
      { time: at(4), value: 2, lower: 1, upper: 3, actual: 0 },
      { time: at(5), value: 2, lower: 0, upper: 4 },
    ],
  }
  const { series, band, from, to } = forecastChart(forecast)
  expect(series[0]?.points).toEqual([
    [0, 1],
    [60_000, null],
    [180_000, 2],
    [240_000, 0],
  ])
  expect(band).toEqual([
    [240_000, 1, 3],
    [300_000, 0, 4],
  ])
  expect([from, to]).toEqual([0, 300_000])
})
