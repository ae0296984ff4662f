// Continues a change of an uplink that a node has rolled back.
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import type { Uplink } from '../../api/types'
import { announce } from '../../components/notices'

export const isRolledBack = ({ meta, status }: Uplink): boolean =>
  status.nodes.some((node) => node.phase === 'rolled_back' && node.generation === meta.generation)

export function retryUplink({ meta: { name } }: Uplink): void {
  announce(
    `a retry of ${name}`,
    request('POST', `${objectPath('uplink', '', name)}/retry`, { body: {} }),
  )
}
