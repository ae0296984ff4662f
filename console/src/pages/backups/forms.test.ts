// The forms of policies and DR plans.
import { expect, test } from 'vitest'
import type { BackupPolicy } from '../../api/types'
import {
  planCommand,
  planForm,
  planSpec,
  policyCommand,
  policyForm,
  policyPatch,
  policySpec,
} from './forms'

test('a policy form gives the same settings as its CLI line', () => {
  const form = {
    ...policyForm(),
    name: 'nightly',
    scope: 'chosen' as const,
    labels: 'tier = db',
    repository: 'vault',
    timeZone: 'UTC',
    quota: '1 TiB',
  }
  expect(policyCommand(form)).toBe(
    "novacron backup policy create nightly --selector tier=db --repository vault --at 02:00 --keep-daily 7 --keep-weekly 4 --quota '1 TiB'",
  )
  expect(policySpec(form)).toMatchObject({
    selector: { tier: 'db' },
    keep: { last: 0, daily: 7, weekly: 4 },
    quota: 2 ** 40,
  })
  expect(() => policySpec({ ...form, daily: '-1' })).toThrow('whole number')
  expect(() => policySpec({ ...form, labels: 'tier' })).toThrow('equals sign')
})

test('editing a policy removes the labels and limits that were cleared', () => {
  const old = { spec: { selector: { tier: 'db', site: 'a' } } } as unknown as BackupPolicy
  expect(policyPatch({ ...policyForm(), scope: 'chosen', labels: 'site=b' }, old)).toMatchObject({
    selector: { tier: null, site: 'b' },
    quota: null,
    replicate_to: null,
  })
})

test('an empty choice selects no VM rather than every VM', () => {
  expect(policySpec({ ...policyForm(), scope: 'chosen' }).vms).toEqual([])
  expect(policySpec({ ...policyForm(), vms: ['db'] }).vms).toBeUndefined()
})

test('a DR plan skips empty steps', () => {
  const form = {
    ...planForm(),
    name: 'shop',
    repository: 'offsite',
    steps: [{ vms: ['db'] }, { vms: [] }, { vms: ['web1', 'web2'] }],
  }
  expect(planSpec(form)).toMatchObject({
    vms: [
      { name: 'db', order: 1 },
      { name: 'web1', order: 2 },
      { name: 'web2', order: 2 },
    ],
  })
  expect(planCommand(form)).toBe(
    'novacron dr create shop --repository offsite --vm db --vm web1,web2',
  )
})
