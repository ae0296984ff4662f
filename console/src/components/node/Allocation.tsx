// Allocated, allocatable and physical CPUs and memory, as meters and as a table cell.
import type { Node } from '../../api/types'
import { Meter } from '../Page'
import { allocationOf, allocationText, FORMATS, type Resource } from './capacity'

export function AllocationMeters({ nodes }: { nodes: Node[] }) {
  return (['cpu', 'memory'] as const).map((resource) => {
    const amounts = allocationOf(nodes, resource)
    const label = resource === 'cpu' ? 'CPUs' : 'Memory'
    return (
      <Meter
        key={resource}
        label={label}
        used={amounts.allocated}
        total={amounts.allocatable}
        text={allocationText(amounts, resource)}
      />
    )
  })
}

export function AllocationCell({ node, resource }: { node: Node; resource: Resource }) {
  const amounts = allocationOf([node], resource)
  const format = FORMATS[resource]
  return (
    <span title={allocationText(amounts, resource)}>
      <span className="block leading-4.5">
        {format(amounts.allocated)} of {format(amounts.allocatable)}
      </span>
      <span className="block text-xs leading-3.5 text-dim">
        {format(amounts.physical)} physical
      </span>
    </span>
  )
}
