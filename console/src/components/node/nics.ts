// The NICs that nodes report, and what they are used for.
import type { HostNic, Node } from '../../api/types'
import { count } from '../format'

export function nicsOf(node: Node): HostNic[] {
  // The server omits an empty list.
  const report: { nics?: HostNic[] } | null | undefined = node.status.report
  return report?.nics ?? []
}

export function nicUsage({ usage, used_by }: HostNic): string {
  if (usage === 'free') return 'free'
  if (usage === 'host') return 'used by the host'
  if (!used_by) return 'in use'
  return usage === 'uplink' ? `uplink ${used_by}` : `used by ${used_by}`
}

/** The use of the NICs with this name: `free`, or `free on 2 nodes; missing on 1 node`. */
export function nicUsageAcross(nodes: Node[], name: string): string {
  const describe = (node: Node) => {
    const nic = nicsOf(node).find((candidate) => candidate.name === name)
    if (!nic) return 'missing'
    return nic.link === 'down' ? `${nicUsage(nic)}, no link` : nicUsage(nic)
  }
  const tally = new Map<string, number>()
  for (const usage of nodes.map(describe)) tally.set(usage, (tally.get(usage) ?? 0) + 1)
  return [...tally]
    .map(([usage, total]) => (tally.size === 1 ? usage : `${usage} on ${count(total, 'node')}`))
    .join('; ')
}
