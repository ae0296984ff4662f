// Names what connects a bridge network to its LAN.
import type { Network } from '../api/types'

/** `uplink lan` or `bridge br0`; `undefined` for other kinds of network. */
export function lanLink(network: Network | undefined): string | undefined {
  if (network?.spec.uplink) return `uplink ${network.spec.uplink}`
  return network?.spec.bridge ? `bridge ${network.spec.bridge}` : undefined
}
