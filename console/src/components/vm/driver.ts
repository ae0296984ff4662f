// A VM's driver and its capabilities. The server omits both for QEMU, which has them all.
import type { Vm } from '../../api/types'

export type Driver = Vm['spec']['driver']
export type Capability = Vm['status']['unsupported'][number]

export const driverOf = ({ spec }: { spec: Partial<Vm['spec']> }): Driver => spec.driver ?? 'qemu'

export function supports(
  { status }: { status: Partial<Vm['status']> },
  capability: Capability,
): boolean {
  return !status.unsupported?.includes(capability)
}

/** The imported image, or the reference of a container's image without the default registry. */
export function imageOf({ spec }: Vm): string | undefined {
  return spec.image ?? spec.container?.image?.replace(/^docker\.io\/library\//, '')
}
