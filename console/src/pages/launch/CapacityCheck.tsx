// Shows which nodes have capacity for the new VM.
import { useList } from '../../api/queries'
import { capacityShortfall } from '../../components/node/capacity'
import { parseQuantity } from '../../components/quantity'
import { StateMark } from '../../components/StateMark'
import type { LaunchForm } from './draft'

const NODES_NAMED = 4

export function CapacityCheck({ form }: { form: LaunchForm }) {
  const nodes = useList('node', '').data?.items.filter((node) => !node.status.remote)
  const cpus = Number(form.cpus)
  const memory = parseQuantity(form.memory, 'memory')
  // Tenants see no nodes.
  if (!nodes?.length || !memory || !Number.isInteger(cpus)) return null
  const results = nodes.map((node) => ({
    name: node.meta.name,
    lacks: capacityShortfall(node, cpus * 1000, memory),
  }))
  const fitting = results.filter((item) => item.lacks === undefined).map((item) => item.name)
  if (fitting.length > 0) {
    const more = fitting.length - NODES_NAMED
    return (
      <p>
        <StateMark
          state="succeeded"
          word={`Fits on ${fitting.slice(0, NODES_NAMED).join(', ')}${more > 0 ? ` and ${more} more` : ''}`}
        />
      </p>
    )
  }
  return (
    <div role="status">
      <StateMark state="warning" word="No node has capacity; the VM would stay pending" />
      <ul className="mt-1 text-dim">
        {results.slice(0, NODES_NAMED).map((item) => (
          <li key={item.name}>
            {item.name}: {item.lacks}
          </li>
        ))}
      </ul>
    </div>
  )
}
