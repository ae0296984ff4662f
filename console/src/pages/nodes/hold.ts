// Whether a node's guests are held stopped regardless of their specs. Mirrors the server's rule.
import type { Node } from '../../api/types'

export type Hold = NonNullable<Node['status']['hold']>

/** The active hold. A hold ends when the host reboots or when it is released. */
export function holdOf({ status }: Node): Hold | undefined {
  const { hold, report } = status
  return hold && !hold.released && hold.boot_id === report?.boot_id ? hold : undefined
}
