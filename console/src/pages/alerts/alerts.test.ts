import { expect, test } from 'vitest'
import { formatLabels, labelPatch, parseLabels } from './alerts'

test('labels survive formatting, also with commas and equals signs in values', () => {
  const labels = { vm: 'batch-*', note: 'a, b c=d' }
  expect(parseLabels(formatLabels(labels))).toEqual(labels)
})

test('a patch removes the labels that were left out', () => {
  expect(labelPatch({ vm: 'a', node: 'n1' }, 'vm = b')).toEqual({ vm: 'b', node: null })
})
