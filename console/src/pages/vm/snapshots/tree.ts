// Arranges snapshots as a tree by parent.
import type { Snapshot, Vm } from '../../../api/types'
import { oldestFirst } from '../../../components/vm/snapshots'

export interface Branch {
  snapshot: Snapshot
  /** The number of existing ancestors. */
  depth: number
  /** The parent's short name, if the parent was deleted. */
  lost?: string
}

/** Depth-first order, with siblings oldest first. `snapshots` belong to one VM. */
export function treeOf(snapshots: readonly Snapshot[]): Branch[] {
  const oldest = snapshots.toSorted(oldestFirst)
  const children = new Map<string, Snapshot[]>()
  const roots: Branch[] = []
  const seen = new Set<string>()
  for (const snapshot of oldest) {
    const { parent } = snapshot.spec
    // A deleted parent's name may have been reused, so only an older snapshot counts as the parent.
    if (parent && seen.has(parent))
      children.set(parent, [...(children.get(parent) ?? []), snapshot])
    else
      roots.push({
        snapshot,
        depth: 0,
        ...(parent && { lost: parent.slice(parent.indexOf('.') + 1) }),
      })
    seen.add(snapshot.meta.name)
  }
  const below = (branch: Branch): Branch[] => [
    branch,
    ...(children.get(branch.snapshot.meta.name) ?? []).flatMap((snapshot) =>
      below({ snapshot, depth: branch.depth + 1 }),
    ),
  ]
  return roots.flatMap(below)
}

/** The snapshot that the disks are based on: the newest, unless another was restored since. */
export function currentOf(vm: Vm, snapshots: readonly Snapshot[]): string | undefined {
  const { restore_at: at, restore_from: from } = vm.status.orders
  const created = (snapshot: Snapshot): number => Date.parse(snapshot.meta.created)
  const newest = snapshots.reduce<Snapshot | undefined>(
    (last, item) => (last && created(last) > created(item) ? last : item),
    undefined,
  )
  return newest && (!at || Date.parse(at) < created(newest))
    ? newest.meta.name
    : (from ?? undefined)
}
