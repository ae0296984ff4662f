import { expect, test } from 'vitest'
import { placeOf, readPlace } from './place'

test('a place is read as it is written', () => {
  for (const text of ['project acme:web', 'organization acme']) {
    expect(placeOf({ spec: readPlace(text) })).toBe(text)
  }
  expect(placeOf({ spec: readPlace('system') })).toBe('the whole system')
})
