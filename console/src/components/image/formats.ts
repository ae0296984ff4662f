// What names and definitions state about a disk. The content of a raw disk is its guest's, so it must not decide the format.
import { Problem } from '../../api/client'
import { bytes } from '../format'

/** Hypervisors round the size of a disk to a cylinder or to a whole unit. */
const ROUNDING_MAX = 8 << 20

export function formatOfName(name: string): string | undefined {
  if (/(\.raw|-flat\.vmdk)\.(gz|xz|zstd?|bz2)$/i.test(name)) return 'raw_compressed'
  return /-flat\.vmdk$/i.test(name)
    ? 'raw'
    : /\.(raw|qcow2|vmdk|vhdx?|vdi|qed)$/i.exec(name)?.[1]?.toLowerCase()
}

/** A file with another name than in the definition may be a converted copy. */
export function expectedFormat(
  disk: { file?: string | null; format?: string | null },
  name: string,
): string | undefined {
  const isPlain = !name.includes('.') || /\.img$/i.test(name)
  return name === disk.file || (isPlain && ['raw', 'qcow2'].includes(disk.format ?? ''))
    ? (disk.format ?? undefined)
    : formatOfName(name)
}

export interface Expected {
  format?: string
  size?: number | null
}

/** Fails if an imported disk is in another format or is smaller than its definition states. */
export function requireExpected(
  name: string,
  found: { format?: string | null; virtual_size?: number },
  { format, size }: Expected,
): void {
  const refused = (message: string): Problem =>
    new Problem({
      status: 0,
      code: 'invalid',
      message,
      hint: 'copy the disk again, or accept any format and size',
    })
  if (format && found.format && found.format !== format.replace('_compressed', ''))
    throw refused(`the format of ${name} is ${found.format}, but should be ${format}`)
  const actual = found.virtual_size ?? 0
  if (size && actual + (found.format === 'raw' ? 0 : ROUNDING_MAX) < size)
    throw refused(`${name} has ${bytes(actual)}, but the definition states ${bytes(size)}`)
}
