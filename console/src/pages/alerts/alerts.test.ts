import { expect, test } from 'vitest'
import { formatLabels, parseLabels } from './alerts'

test('labels survive formatting, also with commas and equals signs in values', () => {
  const labels = { vm: 'batch-*', note: 'a, b c=d' }
  expect(parseLabels(formatLabels(labels))).toEqual(labels)
})

test('spaces around an equals sign are ignored', () => {
  expect(parseLabels('vm = b')).toEqual({ vm: 'b' })
})
