// Describes the disks in the image of an exported VM.
import type { Image } from '../../api/types'
import { bytes } from '../format'

/** `root 10 GiB, data 1 GiB`. */
export function machineDisks(image: Image | undefined): string {
  const disks = image?.status.content?.machine?.disks ?? []
  return disks.map((disk) => `${disk.name} ${bytes(disk.size)}`).join(', ') || 'none'
}
