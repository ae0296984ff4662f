// The format and the size that a disk must have.
import { expect, test } from 'vitest'
import { expectedFormat, requireExpected } from './formats'

test('the definition decides the format, unless the file is a converted copy', () => {
  const volume = { file: 'vm-1-disk-0', format: 'raw' }
  expect(
    ['vm-1-disk-0', 'copy.img', 'copy.qcow2', 'a-flat.vmdk', 'copy.raw.zst'].map((name) =>
      expectedFormat(volume, name),
    ),
  ).toEqual(['raw', 'raw', 'qcow2', 'raw', 'raw_compressed'])
})

test('a smaller disk or another format is refused', () => {
  const expected = { format: 'raw', size: 4096 }
  expect(() => requireExpected('a', { format: 'raw', virtual_size: 4096 }, expected)).not.toThrow()
  expect(() => requireExpected('a', { format: 'raw', virtual_size: 3584 }, expected)).toThrow(
    'the definition states',
  )
  expect(() => requireExpected('a', { format: 'qcow2', virtual_size: 4096 }, expected)).toThrow(
    'should be raw',
  )
})
