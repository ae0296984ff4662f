// Describes a VM's share of a NUMA cell.
import { bytes, count } from '../format'

interface Share {
  cpus: number
  memory: number
  pinned: string
}

/** `4 CPUs (2-5), 8 GiB`. */
export function shareText({ cpus, memory, pinned }: Share): string {
  return `${count(cpus, 'CPU')}${pinned ? ` (${pinned})` : ''}, ${bytes(memory)}`
}
