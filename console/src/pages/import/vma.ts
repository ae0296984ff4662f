// Reads the VM's configuration from the header of a Proxmox backup. The server checks the archive.
import { Problem } from '../../api/client'

const BLOBS_OFFSET = 48
const CONFIG_NAMES = 2044
const CONFIG_DATA = 3068
const CONFIGS_MAX = 256
const FIXED_HEADER = 12 << 10
/** A blob has at most 64 KiB, and a backup has few of them. */
const HEADER_BYTES = 1 << 20

async function readHead(file: File): Promise<Uint8Array> {
  if (!/\.gz$/i.test(file.name))
    return new Uint8Array(await file.slice(0, HEADER_BYTES).arrayBuffer())
  const reader = file.stream().pipeThrough(new DecompressionStream('gzip')).getReader()
  const chunks: Uint8Array<ArrayBuffer>[] = []
  for (let length = 0; length < HEADER_BYTES;) {
    const { value } = await reader.read().catch(() => ({ value: undefined }))
    if (!value) break
    chunks.push(value)
    length += value.length
  }
  await reader.cancel().catch(() => undefined)
  return new Uint8Array(await new Blob(chunks).arrayBuffer())
}

function findConfiguration(head: Uint8Array): string | undefined {
  const decoder = new TextDecoder()
  if (head.length < FIXED_HEADER || decoder.decode(head.subarray(0, 4)) !== 'VMA\0') return
  const view = new DataView(head.buffer)
  const blob = (pointerAt: number): string | undefined => {
    const start = view.getUint32(BLOBS_OFFSET) + view.getUint32(pointerAt)
    if (start + 2 > head.length) return
    const text = decoder.decode(head.subarray(start + 2, start + 2 + view.getUint16(start, true)))
    return text.replace(/\0+$/, '')
  }
  for (let number = 0; number < CONFIGS_MAX; number++)
    if (blob(CONFIG_NAMES + 4 * number) === 'qemu-server.conf')
      return blob(CONFIG_DATA + 4 * number)
}

export async function backupConfiguration(file: File): Promise<string> {
  const text = findConfiguration(await readHead(file))
  if (text) return text
  throw new Problem({
    status: 0,
    code: 'invalid',
    message: `${file.name} is not an uncompressed or gzip-compressed Proxmox backup of a VM`,
    hint: 'decompress it first; `novacron import` also reads .vma.zst',
  })
}
