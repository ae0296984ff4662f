// Finds a VM's definition and disks among the files that the user has chosen.
import { Problem } from '../../api/client'
import { asOneFile } from '../../components/image/archive'

const BLOCK = 512
const TEXT_BYTES_MAX = 800 << 10
const ENTRIES_MAX = 4096
/** Volumes of LVM, ZFS and Ceph have no extension until they are exported. */
const EXTENSIONS = ['.qcow2', '.raw', '.img', '.vmdk']

export interface Definition {
  file: File
  text: string
  /** It is the descriptor inside an OVA. */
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
  const [file] = ['ova', 'ovf', 'vmx', 'conf', 'xml'].flatMap((extension) =>
    files.filter(({ name }) => name.toLowerCase().endsWith(`.${extension}`)),
  )
  if (!file) throw invalid('none of the files ends in .ova, .ovf, .vmx, .conf or .xml')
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

/** The file to upload for a disk. A VMDK descriptor is packed together with its extents. */
export async function withExtents(disk: File, files: File[]): Promise<File> {
  const text = /\.vmdk$/i.test(disk.name) && disk.size <= TEXT_BYTES_MAX ? await readText(disk) : ''
  if (text.startsWith('KDMV')) return disk
  const extents = [...text.matchAll(/^(?:RW|RDONLY)\s+\d+\s+\w+\s+"([^"]+)"/gm)].map(
    ([, name = '']) => {
      const extent = files.find((file) => file.name === name)
      if (!extent) throw invalid(`${disk.name} needs the file ${name}; choose it too`)
      return extent
    },
  )
  return asOneFile([disk, ...new Set(extents)]) ?? disk
}
