import { expect, test } from 'vitest'
import { age, bytes, bytesFlag, span } from './format'

test('sizes show one decimal at most, as the command line shows them', () => {
  expect(bytes(2 * 2 ** 30)).toBe('2 GiB')
  expect(bytes(1536 * 2 ** 20)).toBe('1.5 GiB')
  expect(bytes(1023)).toBe('1023 B')
})

test('a size as a flag is exact', () => {
  expect(bytesFlag(4 * 2 ** 30)).toBe('4GiB')
  expect(bytesFlag(1536 * 2 ** 20)).toBe('1536MiB')
  expect(bytesFlag(1000)).toBe('1000')
})

test('spans and ages use the units that matter', () => {
  expect(span(0)).toBe('< 1 s')
  expect(span(61_000)).toBe('1 min')
  expect(span((3 * 24 + 4) * 3_600_000)).toBe('3 d 4 h')
  expect(age('2026-01-01T00:00:00Z', Date.parse('2026-01-01T00:00:05Z'))).toBe('just now')
  expect(age('2026-01-01T00:00:00Z', Date.parse('2026-01-03T01:00:00Z'))).toBe('2 d')
})
