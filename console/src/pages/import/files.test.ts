import { expect, test } from 'vitest'
import { asOneFile } from '../../components/image/archive'
import {
  matchingName,
  readDefinition,
  requireDefaultDisks,
  unambiguousName,
  withReferencedFiles,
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
  await expect(withReferencedFiles(disk, [disk])).rejects.toThrow('os-flat.vmdk')
  expect(
    (await withReferencedFiles(disk, [disk, new File([new Uint8Array(4096)], 'os-flat.vmdk')]))
      .size,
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

test('a VMDK snapshot needs its parent, also if its descriptor is embedded', async () => {
  const descriptor = 'RW 8 SPARSE "renamed.vmdk"\nparentFileNameHint="C:\\VMs\\os.vmdk"\n'
  const snapshot = new File(['KDMV'.padEnd(512, '\0'), descriptor], 'os-000001.vmdk')
  await expect(withReferencedFiles(snapshot, [snapshot])).rejects.toThrow('the file os.vmdk')
  const packed = await withReferencedFiles(snapshot, [snapshot, new File(['KDMV'], 'os.vmdk')])
  expect([packed.name, packed.size > snapshot.size]).toEqual(['os-000001.vmdk', true])
})

test('the configuration of a Proxmox backup is read, also through gzip', async () => {
  const header = new Uint8Array(16 << 10)
  const view = new DataView(header.buffer)
  const putBlob = (pointerAt: number, offset: number, text: string) => {
    view.setUint32(pointerAt, offset)
    view.setUint16((12 << 10) + offset, text.length, true)
    header.set(new TextEncoder().encode(text), (12 << 10) + offset + 2)
  }
  header.set(new TextEncoder().encode('VMA'))
  view.setUint32(48, 12 << 10)
  putBlob(2044, 1, 'qemu-server.conf\0')
  putBlob(3068, 100, 'memory: 64\n')
  const gzip = new Blob([header]).stream().pipeThrough(new CompressionStream('gzip'))
  const compressed = await new Response(gzip).blob()
  for (const file of [new File([header], 'a.vma'), new File([compressed], 'a.vma.gz')])
    expect((await readDefinition([file])).text).toBe('memory: 64\n')
  await expect(readDefinition([new File([compressed], 'a.vma.zst')])).rejects.toThrow('gzip')
})
