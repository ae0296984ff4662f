// Finds a VM's definition and disks among the files that the user has chosen.
import { Problem } from '../../api/client'
import { asOneFile } from '../../components/image/archive'
import { backupConfiguration } from './vma'

const BLOCK = 512
const TEXT_BYTES_MAX = 800 << 10
const ENTRIES_MAX = 4096
const SPARSE_HEAD_BYTES = 16 << 10
/** Volumes of LVM, ZFS and Ceph have no extension until they are exported. */
const EXTENSIONS = ['.qcow2', '.raw', '.img', '.vmdk']

export interface Definition {
  file: File
  text: string
  /** It is inside an OVA or a Proxmox backup, which also has the disks. */
  isArchive: boolean
}

const invalid = (message: string): Problem => new Problem({ status: 0, code: 'invalid', message })

async function readText(blob: Blob): Promise<string> {
  if (blob.size > TEXT_BYTES_MAX) throw invalid('the definition is larger than 800 KiB')
  const bytes = new Uint8Array(await blob.arrayBuffer())
  try {
    return new TextDecoder(
      bytes[0] === 0xff ? 'utf-16le' : bytes[0] === 0xfe ? 'utf-16be' : 'utf-8',
      { fatal: true },
    )
      .decode(bytes)
      .replace(/\0+$/, '')
  } catch {
    return decodeDeclared(bytes)
  }
}

/** VMware on Windows writes the system's code page, and names it in the file. */
function decodeDeclared(bytes: Uint8Array): string {
  const western = new TextDecoder('windows-1252').decode(bytes)
  const label = /encoding\s*=\s*["']((?!utf-16)[\w-]+?)(?:-2000)?["']/i.exec(western)?.[1]
  try {
    return label ? new TextDecoder(label).decode(bytes) : western
  } catch {
    return western
  }
}

/** Skips over the disks of a tar archive without reading them. */
async function descriptorOf(archive: File): Promise<Blob> {
  for (
    let offset = 0, entries = 0;
    offset + BLOCK <= archive.size && entries < ENTRIES_MAX;
    entries++
  ) {
    const header = new Uint8Array(await archive.slice(offset, offset + BLOCK).arrayBuffer())
    const field = (from: number, to: number): string =>
      new TextDecoder().decode(header.subarray(from, to)).split('\0')[0] ?? ''
    // Sizes from 8 GiB on are binary.
    const size =
      header[124] === 0x80
        ? header.subarray(125, 136).reduce((sum, byte) => sum * 256 + byte, 0)
        : Number.parseInt(field(124, 136), 8)
    if (!(size >= 0)) break
    const name = field(0, 100).split('/').at(-1) ?? ''
    if (/\.ovf$/i.test(name) && !name.startsWith('._') && ['', '0'].includes(field(156, 157)))
      return archive.slice(offset + BLOCK, offset + BLOCK + size)
    offset += BLOCK + Math.ceil(size / BLOCK) * BLOCK
  }
  throw invalid(`${archive.name} is not an uncompressed archive with an OVF descriptor`)
}

export async function readDefinition(files: File[]): Promise<Definition> {
  const backup = files.find(({ name }) => /\.vma(\.\w+)?$/i.test(name))
  if (backup) return { file: backup, isArchive: true, text: await backupConfiguration(backup) }
  const [file] = ['ova', 'ovf', 'vmx', 'conf', 'xml'].flatMap((extension) =>
    files.filter(({ name }) => name.toLowerCase().endsWith(`.${extension}`)),
  )
  if (!file) throw invalid('none of the files ends in .ova, .ovf, .vmx, .vma, .conf or .xml')
  const isArchive = /\.ova$/i.test(file.name)
  return { file, isArchive, text: await readText(isArchive ? await descriptorOf(file) : file) }
}

type PlannedDisk = { source?: string | null; size?: number | null }

/** The image that an OVA becomes has only the disks of its default deployment option. */
export function requireDefaultDisks(disks: PlannedDisk[], defaults: PlannedDisk[]): void {
  const content = (list: PlannedDisk[]): string =>
    JSON.stringify(list.map(({ source, size }) => [source, size]))
  if (content(disks) !== content(defaults))
    throw invalid(
      'this deployment option has other disks than the default one; unpack the OVA and choose its files',
    )
}

/** OVF names a file by a URL, but only some producers escape it. */
function unescaped(name: string): string {
  try {
    return decodeURIComponent(name)
  } catch {
    return name
  }
}

/** The name of the chosen file that matches a disk's file name; empty if there is none, or several. */
export function matchingName(files: File[], wanted: string | null | undefined): string {
  if (!wanted) return ''
  const isChosen = (name: string): boolean => files.some((file) => file.name === name)
  const [exported = '', other] = EXTENSIONS.map((extension) => wanted + extension).filter(isChosen)
  return [wanted, unescaped(wanted)].find(isChosen) ?? (other ? '' : exported)
}

type NamedDisk = { source?: string | null; file?: string | null }

/** A disk's file name, unless a disk from another directory has it too; the user must then choose. */
export function unambiguousName(disk: NamedDisk, disks: NamedDisk[]): string | null | undefined {
  return disks.some(({ source, file }) => file === disk.file && source !== disk.source)
    ? undefined
    : disk.file
}

/** The descriptor of a VMDK, which a sparse file has in its first sectors. */
async function vmdkDescriptor(file: File): Promise<{ text: string; isSparse: boolean }> {
  if (!/\.vmdk$/i.test(file.name) || /-flat\.vmdk$/i.test(file.name))
    return { text: '', isSparse: false }
  const isSparse = (await file.slice(0, 4).text()) === 'KDMV'
  if (isSparse) return { text: await file.slice(BLOCK, SPARSE_HEAD_BYTES).text(), isSparse }
  return { text: file.size <= TEXT_BYTES_MAX ? await readText(file) : '', isSparse }
}

/** The file to upload for a disk. A VMDK is packed together with its extents and its parents. */
export async function withReferencedFiles(disk: File, files: File[]): Promise<File> {
  const needed = new Set([disk])
  const add = (descriptor: File, name: string): File => {
    const found = files.find((file) => file.name === name)
    if (!found) throw invalid(`${descriptor.name} needs the file ${name}; choose it too`)
    needed.add(found)
    return found
  }
  const layers = new Set([disk])
  for (const layer of layers) {
    const { text, isSparse } = await vmdkDescriptor(layer)
    const extents = isSparse ? [] : text.matchAll(/^(?:RW|RDONLY)\s+\d+\s+\w+\s+"([^"]+)"/gm)
    for (const [, name = ''] of extents) add(layer, name)
    const parent = /^parentFileNameHint\s*=\s*"(?:[^"]*[\\/])?([^"]+)"/im.exec(text)?.[1]
    if (parent) layers.add(add(layer, parent))
  }
  return asOneFile([...needed], disk) ?? disk
}
