// The migrations of a rebalancing plan.
import { Link } from '@tanstack/react-router'
import type { Balance } from '../../api/types'

export function Moves({ moves, label }: { moves: Balance['moves']; label: string }) {
  return (
    <ul className="mb-4 divide-y divide-line" aria-label={label}>
      {moves.map(({ vm, from, to, predicted, refused }) => (
        <li key={vm.uid} className="flex flex-wrap gap-x-4 py-1.5">
          <Link
            to="/p/$project/vms/$name"
            params={{ project: vm.project ?? 'default', name: vm.name }}
            className="link w-48 truncate"
          >
            {vm.name}
          </Link>
          <span>
            {from} → {to}
          </span>
          {refused ? (
            <span className="text-warn">{refused.message}</span>
          ) : (
            <span className="text-dim">imbalance after: {(predicted / 10).toFixed(1)} %</span>
          )}
        </li>
      ))}
    </ul>
  )
}
