// A node's allocatable capacity, for display.
import type { Node } from '../../api/types'
import { bytes, cpus } from '../format'

export interface Capacity {
  /** In millicores. */
  cpu: number
  memory: number
}

export function capacityOf(node: Node): Capacity {
  const { report, remote } = node.status
  // A remote hypervisor applies its own overcommit rules.
  if (!report) return { cpu: (remote?.host.cpus ?? 0) * 1000, memory: remote?.host.memory ?? 0 }

  const beyondSmallHost = Math.max(0, report.memory - 64 * 2 ** 30)
  const overhead = beyondSmallHost / 50 + (report.system?.zfs_arc_bytes ?? 0)
  const reserved = node.spec.memory_reserved + (node.spec.count_overhead ? overhead : 0)
  return {
    cpu: Math.floor(report.cpus * 1000 * node.spec.cpu_overcommit),
    memory: Math.floor(Math.max(0, report.memory - reserved) * node.spec.memory_overcommit),
  }
}

/** One resource of one or more nodes. Allocatable is the physical amount less the host's reserve, times the overcommit ratio. */
export interface Allocation {
  allocated: number
  allocatable: number
  physical: number
}

export type Resource = keyof Capacity

export function allocationOf(nodes: readonly Node[], resource: Resource): Allocation {
  const sum = (pick: (node: Node) => number) => nodes.reduce((total, node) => total + pick(node), 0)
  return {
    allocated: sum((node) => node.status.allocated[resource]),
    allocatable: sum((node) => capacityOf(node)[resource]),
    physical: sum(({ status: { report, remote } }) => {
      const host = report ?? remote?.host
      return !host ? 0 : resource === 'cpu' ? host.cpus * 1000 : host.memory
    }),
  }
}

export const FORMATS: Record<Resource, (amount: number) => string> = { cpu: cpus, memory: bytes }

/** `14 allocated / 64 allocatable / 16 physical` */
export function allocationText(
  { allocated, allocatable, physical }: Allocation,
  resource: Resource,
): string {
  const format = FORMATS[resource]
  return `${format(allocated)} allocated / ${format(allocatable)} allocatable / ${format(physical)} physical`
}

const ACCELERATOR_LABELS: Record<string, string> = {
  kvm: 'KVM',
  tcg: 'TCG',
  sim: 'simulation',
  pv: 'Xen PV',
}

export function acceleratorOf(node: Node): string {
  if (node.status.remote) return node.status.remote.driver
  const drivers = node.status.report?.hypervisors ?? []
  return drivers
    .map(
      (driver) =>
        ACCELERATOR_LABELS[driver.accelerator] ??
        (driver.accelerator === 'native' ? driver.driver : driver.accelerator),
    )
    .join(', ')
}
