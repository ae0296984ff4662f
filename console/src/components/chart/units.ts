// The units of charts, and the formatting of their values.
import { bytes } from '../format'

export type Unit = 'number' | 'bytes' | 'bytes/s' | 'ratio' | 'seconds' | 'per-second'

const short = (value: number) => String(Number(value.toPrecision(3)))

function compact(value: number): string {
  const prefix = (
    [
      [1e12, 'T'],
      [1e9, 'G'],
      [1e6, 'M'],
      [1e3, 'k'],
    ] as const
  ).find(([factor]) => value >= factor)
  return prefix ? `${short(value / prefix[0])}${prefix[1]}` : short(value)
}

function duration(seconds: number): string {
  if (seconds === 0) return '0 s'
  const units = [
    [86400, 'd'],
    [3600, 'h'],
    [60, 'min'],
    [1, 's'],
    [1e-3, 'ms'],
  ] as const
  const [factor, name] = units.find(([size]) => seconds >= size) ?? [1e-6, 'µs']
  return `${short(seconds / factor)} ${name}`
}

export function formatValue(value: number, unit: Unit): string {
  if (value < 0) return `−${formatValue(-value, unit)}`
  switch (unit) {
    case 'bytes':
      return bytes(Math.round(value))
    case 'bytes/s':
      return `${bytes(Math.round(value))}/s`
    case 'ratio':
      return `${short(value * 100)} %`
    case 'seconds':
      return duration(value)
    case 'per-second':
      return `${compact(value)}/s`
    case 'number':
      return compact(value)
  }
}
