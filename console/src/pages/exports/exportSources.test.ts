import { expect, test } from 'vitest'
import type { Snapshot, Vm } from '../../api/types'
import { exportSources } from './exportSources'

const vm = (state: string) => ({ meta: { name: 'web' }, status: { state } }) as unknown as Vm
const snapshot = (name: string, taken: string, state = 'ready') =>
  ({
    meta: { name: `web.${name}` },
    spec: { vm: 'web' },
    status: { state, data: { taken, volumes: [] } },
  }) as unknown as Snapshot

test('a running VM is exported from a snapshot only, the newest first', () => {
  const all = [
    snapshot('old', '2026-01-01T10:00:00Z'),
    snapshot('new', '2026-01-02T10:00:00Z'),
    snapshot('half', '', 'creating'),
  ]
  expect(exportSources(vm('running'), all).map((item) => item.snapshot)).toEqual([
    'web.new',
    'web.old',
  ])
  expect(exportSources(vm('running'), [])).toEqual([])
  expect(exportSources(vm('stopped'), all).map((item) => item.label)).toEqual([
    'Now',
    'Snapshot new',
    'Snapshot old',
  ])
  expect(exportSources(undefined, [])).toEqual([{ label: 'Now' }])
})
