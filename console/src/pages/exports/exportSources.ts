// The points in time that can be exported: the current state if no guest is writing, and the snapshots.
import type { Snapshot, Vm } from '../../api/types'
import { oldestFirst, shortName } from '../../components/vm/snapshots'

export interface ExportSource {
  label: string
  /** `VM.SNAPSHOT`, or absent for the current state. */
  snapshot?: string
}

/** `vm` is the one that may be writing; the newest snapshot comes first. */
export function exportSources(vm: Vm | undefined, snapshots: readonly Snapshot[]): ExportSource[] {
  const isStopped = !vm || ['stopped', 'failed', 'pending'].includes(vm.status.state)
  const ready = snapshots.filter((item) => item.status.state === 'ready')
  const newest = ready.sort(oldestFirst).reverse()
  const past = newest.map((item) => ({
    label: `Snapshot ${shortName(item)}`,
    snapshot: item.meta.name,
  }))
  return isStopped ? [{ label: 'Now' }, ...past] : past
}
