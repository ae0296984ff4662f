// Builds a join token request from the "Add a node" form.
import type { JoinTokenSpec, MemberRole } from '../../api/types'

export const MAX_NODES = 1000

/** Returns `undefined` unless the text is a whole number from 1 to `MAX_NODES`. */
export function parseNodeCount(text: string): number | undefined {
  const count = Number(text)
  return /^\d+$/.test(text.trim()) && count >= 1 && count <= MAX_NODES ? count : undefined
}

/** Omits `uses` for a single node, which is the server's default. */
export function joinTokenSpec(role: MemberRole, loopback: boolean, uses: number): JoinTokenSpec {
  return { role, loopback, ...(uses > 1 && { uses }) }
}

/** `cluster join` changes the installed service, of which a machine has only one. */
export function joinCommand(secret: string, loopback: boolean): string {
  return loopback ? `novacron server --join ${secret}` : `sudo novacron cluster join ${secret}`
}
