// Frames several local files as one tar archive, without reading them: a VMDK or OVF descriptor and the files that it names.

const BLOCK = 512
const encoder = new TextEncoder()

/** A GNU tar header. Sizes of 8 GiB and more do not fit the octal form and are written in binary. */
function header(name: string, size: number, type: string): Uint8Array<ArrayBuffer> {
  const block = new Uint8Array(BLOCK)
  const put = (text: string, at: number) => block.set(encoder.encode(text), at)
  block.set(encoder.encode(name).subarray(0, 100))
  put('0000644', 100)
  if (size < 8 ** 11) {
    put(size.toString(8).padStart(11, '0'), 124)
  } else {
    block[124] = 0x80
    new DataView(block.buffer).setBigUint64(128, BigInt(size))
  }
  put(' '.repeat(8), 148)
  put(type, 156)
  put('ustar  ', 257)
  put(
    `${block
      .reduce((sum, byte) => sum + byte, 0)
      .toString(8)
      .padStart(6, '0')}\0`,
    148,
  )
  return block
}

function entry(name: string, type: string, content: Blob): BlobPart[] {
  return [
    header(name, content.size, type),
    content,
    new Uint8Array((BLOCK - (content.size % BLOCK)) % BLOCK),
  ]
}

/** The only file, or an archive of all files that is named after the descriptor. */
export function asOneFile(files: File[], descriptor?: File): File | undefined {
  const bySize = [...files].sort((a, b) => a.size - b.size || a.name.localeCompare(b.name))
  const main =
    descriptor ??
    bySize.find((file) => /\.ovf$/i.test(file.name)) ??
    bySize.find((file) => /\.vmdk$/i.test(file.name)) ??
    bySize[0]
  if (!main || files.length === 1) return main
  const parts = bySize.flatMap((file) => [
    ...entry('././@LongLink', 'L', new Blob([`${file.name}\0`])),
    ...entry(file.name, '0', file),
  ])
  const lastModified = Math.max(...files.map((file) => file.lastModified))
  return new File([...parts, new Uint8Array(2 * BLOCK)], main.name, { lastModified })
}
