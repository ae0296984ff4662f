// Types and actions of managed networks: ports, security groups, floating IPs and address pools.
import { request } from './client'
import type { components } from './schema'

type S = components['schemas']

export type SecurityRule = S['SecurityRule']
export type FloatingIpForward = S['FloatingIpForward']
export type NetworkCheck = S['NetworkCheck']

/** `from` and `to` are VM names or IP addresses. `number` is the port, the ICMP type (empty for a ping) or the IP protocol. */
export function checkConnection(
  project: string,
  from: string,
  to: string,
  protocol: string,
  number: string,
): Promise<NetworkCheck> {
  const field = protocol === 'icmp' ? 'icmp_type' : protocol === 'ip' ? 'protocol_number' : 'port'
  const query = new URLSearchParams({ from, to, protocol, ...(number && { [field]: number }) })
  return request<NetworkCheck>(
    'GET',
    `/v1/projects/${encodeURIComponent(project)}/network-check?${query}`,
  )
}
