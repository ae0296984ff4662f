import { expect, test } from 'vitest'
import { replaceEntries, resetUndefined } from './mergePatch'

test('empty fields are reset at any depth, but not inside lists', () => {
  const spec = {
    quota: undefined,
    paused: false,
    schedule: { every: undefined, at: '' },
    steps: [{ above: undefined }],
  }
  expect(resetUndefined(spec)).toStrictEqual({
    quota: null,
    paused: false,
    schedule: { every: null, at: '' },
    steps: [{ above: undefined }],
  })
})

test('replacing a map removes the entries that were left out', () => {
  expect(replaceEntries({ vm: 'a', node: 'n1' }, { vm: 'b' })).toEqual({ vm: 'b', node: null })
})
