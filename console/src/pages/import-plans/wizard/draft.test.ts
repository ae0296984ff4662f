import { expect, test } from 'vitest'
import { createCommand, toDraft, toSpec } from './draft'

const SPEC = {
  hypervisor: 'vc1',
  vms: [
    { source: 'app-1', order: 5 },
    { source: 'Shop DB', name: 'db', order: 0 },
    { source: 'app-2', order: 5 },
  ],
  patterns: ['web, old *'],
  networks: [{ from: 'VM Network', to: 'lan' }],
  bandwidth: 100 << 20,
  sync_interval: 90,
}

test('an unchanged draft gives the spec that it was made from', () => {
  expect(toSpec(toDraft('wave', SPEC))).toMatchObject({ ...SPEC, pool: null })
})

test('the command line has one --vm for each step of the cutover', () => {
  expect(createCommand(toDraft('wave', SPEC))).toBe(
    "novacron import-plan create wave --from vc1 --vm 'Shop DB=db' --vm app-1,app-2 " +
      "--pattern 'web, old *' --network 'VM Network=lan' --bandwidth 100MiB --sync-interval 90s",
  )
})

test('the export of a snapshot reaches the spec and the command line', () => {
  const draft = toDraft('wave', { ...SPEC, export_snapshot: true })
  expect(toSpec(draft).export_snapshot).toBe(true)
  expect(createCommand(draft)).toContain('--export-snapshot')
})
