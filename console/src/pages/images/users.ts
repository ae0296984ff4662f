// Counts the VMs and volumes that use an image and so block its deletion.
import type { Vm, Volume } from '../../api/types'
import { count } from '../../components/format'

export interface Users {
  vms: number
  volumes: number
}

const UNUSED: Users = { vms: 0, volumes: 0 }

/** The users of each image, by its name. */
export function imageUsers(
  vms: readonly Vm[],
  volumes: readonly Volume[],
): (image: string) => Users {
  const users = new Map<string, Users>()
  const note = (image: string | null | undefined, what: keyof Users) => {
    if (!image) return
    const before = users.get(image) ?? UNUSED
    users.set(image, { ...before, [what]: before[what] + 1 })
  }
  for (const vm of vms) note(vm.spec.image, 'vms')
  for (const volume of volumes) note(volume.spec.image, 'volumes')
  return (image) => users.get(image) ?? UNUSED
}

/** `2 VMs, 1 volume`; empty if unused. */
export function usersText({ vms, volumes }: Users): string {
  return [vms > 0 && count(vms, 'VM'), volumes > 0 && count(volumes, 'volume')]
    .filter(Boolean)
    .join(', ')
}
