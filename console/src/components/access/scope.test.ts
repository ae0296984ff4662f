import { expect, test } from 'vitest'
import { parseScope, scopeLabel } from './scope'

test('a scope round-trips between its form value and its label', () => {
  for (const text of ['project acme:web', 'organization acme']) {
    expect(scopeLabel({ spec: parseScope(text) })).toBe(text)
  }
  expect(scopeLabel({ spec: parseScope('system') })).toBe('the whole system')
})
