import { expect, test } from 'vitest'
import { asOneFile } from '../../components/image/archive'
import {
  matchingName,
  readDefinition,
  requireDefaultDisks,
  unambiguousName,
  withExtents,
} from './files'

test('the descriptor of an OVA is found behind a disk', async () => {
  const archive = asOneFile([new File(['disk'], 'a.vmdk'), new File(['<Envelope/>'], 'a.ovf')])
  const definition = await readDefinition([new File([archive ?? ''], 'a.ova')])
  expect([definition.text, definition.isArchive]).toEqual(['<Envelope/>', true])
  await expect(readDefinition([new File(['x'.repeat(2000)], 'b.ova')])).rejects.toThrow(
    'OVF descriptor',
  )
})

test('a volume matches its exported file, and a VMDK needs its extents', async () => {
  expect(matchingName([new File([], 'vm-1-disk-0.raw')], 'vm-1-disk-0')).toBe('vm-1-disk-0.raw')
  const disk = new File(['RW 8 VMFS "os-flat.vmdk"\n'], 'os.vmdk')
  await expect(withExtents(disk, [disk])).rejects.toThrow('os-flat.vmdk')
  expect(
    (await withExtents(disk, [disk, new File([new Uint8Array(4096)], 'os-flat.vmdk')])).size,
  ).toBeGreaterThan(4096)
})

test('an OVA is refused with the disks of another deployment option', () => {
  const defaults = [{ source: 'large.vmdk', size: 4 }]
  expect(() => requireDefaultDisks([{ source: 'large.vmdk', size: 4 }], defaults)).not.toThrow()
  expect(() => requireDefaultDisks([{ source: 'small.vmdk', size: 4 }], defaults)).toThrow(
    'other disks',
  )
})

test('disks with one file name in different directories are not matched', () => {
  const [first, second] = [
    { source: 'a/disk.vmdk', file: 'disk.vmdk' },
    { source: 'b/disk.vmdk', file: 'disk.vmdk' },
  ] as const
  expect([unambiguousName(first, [first]), unambiguousName(first, [first, second])]).toEqual([
    'disk.vmdk',
    undefined,
  ])
})

test('a .vmx is read in the encoding that it declares', async () => {
  const file = new File(['.encoding = "Shift_JIS"\n', new Uint8Array([0x95, 0x5c])], 'a.vmx')
  expect((await readDefinition([file])).text).toContain('表')
})
