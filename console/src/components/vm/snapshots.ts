// Snapshot naming and lookup by VM.
import type { Snapshot, Vm } from '../../api/types'

/** In the API a snapshot is called `VM.SNAPSHOT`. */
export function shortName(snapshot: Snapshot): string {
  return snapshot.meta.name.slice(snapshot.meta.name.indexOf('.') + 1)
}

export function takenAt(snapshot: Snapshot): string {
  return snapshot.status.data?.taken ?? snapshot.meta.created
}

/** Orders by the time taken, then by name. The API's times vary in length, so they do not sort as text. */
export function oldestFirst(a: Snapshot, b: Snapshot): number {
  return Date.parse(takenAt(a)) - Date.parse(takenAt(b)) || a.meta.name.localeCompare(b.meta.name)
}

/** Newest first. */
export function snapshotsOf(vm: Vm, all: readonly Snapshot[]): Snapshot[] {
  const ofVm = all.filter((snapshot) => snapshot.spec.vm === vm.meta.name)
  return ofVm.sort(oldestFirst).reverse()
}

/** Short names of the snapshots that can be restored or cloned, newest first. */
export function readyOf(vm: string | undefined, all: readonly Snapshot[]): string[] {
  const ready = all.filter(
    (snapshot) => snapshot.spec.vm === vm && snapshot.status.state === 'ready',
  )
  return ready.sort(oldestFirst).reverse().map(shortName)
}

/** `2026-01-31-0915`, and `-2` after it when that is taken: names that sort by time. */
export function proposeSnapshotName(now: Date, taken: readonly string[]): string {
  const two = (count: number) => String(count).padStart(2, '0')
  const base = `${now.getFullYear()}-${two(now.getMonth() + 1)}-${two(now.getDate())}-${two(now.getHours())}${two(now.getMinutes())}`
  if (!taken.includes(base)) return base
  for (let n = 2; ; n++) if (!taken.includes(`${base}-${n}`)) return `${base}-${n}`
}

/** Describes the snapshot's consistency, or returns `undefined` if it is unknown. */
export function consistencyText(snapshot: Snapshot): string | undefined {
  const data = snapshot.status.data
  if (data?.memory) return 'With memory'
  if (data?.consistency === 'filesystem') return 'File-system consistent'
  if (data?.consistency === 'crash') return `Crash-consistent: ${data.crash_reason ?? 'not frozen'}`
  return undefined
}
