import { expect, test } from 'vitest'
import { ruleOf } from './groupRule'

test('a policy is described by its type and failure domain', () => {
  expect(ruleOf({ spec: { policy: 'anti_affinity', over: 'node', preferred: false } })).toBe(
    'anti-affinity by node',
  )
  expect(ruleOf({ spec: { policy: 'affinity', over: 'zone', preferred: true } })).toBe(
    'affinity by zone (soft)',
  )
})
