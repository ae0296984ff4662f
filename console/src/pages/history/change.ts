// Formats the changed fields of an audit entry.
import type { AuditEntry } from '../../api/types'

type Change = NonNullable<AuditEntry['changes']>[number]

/** `cpus 2 → 4`, `no meta.labels.tier` */
export function changeText(change: Change): string {
  const name = change.field.replace(/^spec\./, '')
  return change.after === undefined ? `no ${name}` : `${name} ${difference(change)}`
}

/** `2 → 4`, or only the new value for an added field. */
export function difference({ before, after }: Change): string {
  if (before === undefined) return plain(after)
  return `${plain(before)} → ${after === undefined ? 'nothing' : plain(after)}`
}

function plain(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value)
}
