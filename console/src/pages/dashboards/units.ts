// The units of saved panels, and their chart units.
import type { DashboardPanel } from '../../api/types'
import type { Unit } from '../../components/chart/units'

export const UNITS: { saved: NonNullable<DashboardPanel['unit']>; value: Unit; label: string }[] = [
  { saved: 'number', value: 'number', label: 'Number' },
  { saved: 'ratio', value: 'ratio', label: 'Percent (1 is 100 %)' },
  { saved: 'bytes', value: 'bytes', label: 'Bytes' },
  { saved: 'bytes_per_second', value: 'bytes/s', label: 'Bytes per second' },
  { saved: 'seconds', value: 'seconds', label: 'Seconds' },
  { saved: 'per_second', value: 'per-second', label: 'Per second' },
]

/** Reads a unit in either spelling. */
export function chartUnit(text: string | undefined): Unit {
  return UNITS.find((unit) => unit.saved === text || unit.value === text)?.value ?? 'number'
}
