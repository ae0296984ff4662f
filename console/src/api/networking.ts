// Types and actions of managed networks: ports, security groups, floating IPs and address pools.
import { cacheObject } from './cache'
import { request } from './client'
import { listPath, objectPath } from './kinds'
import type { components } from './schema'
import type { AnyObject, KindName } from './types'

type S = components['schemas']

export type SecurityRule = S['SecurityRule']
export type FloatingIpForward = S['FloatingIpForward']
export type NetworkCheck = S['NetworkCheck']

export function createObject(kind: KindName, project: string, name: string, spec: object): Promise<AnyObject> {
  const headers = { 'idempotency-key': crypto.randomUUID() }
  return request<AnyObject>('POST', listPath(kind, project), { body: { meta: { name }, spec }, headers })
}

/** Fails if the object has changed since it was read. */
export async function patchSpec(kind: KindName, { meta }: AnyObject, spec: object): Promise<void> {
  const headers = { 'if-match': `"${meta.revision}"` }
  cacheObject(kind, await request<AnyObject>('PATCH', objectPath(kind, meta.project ?? '', meta.name), { body: { spec }, headers }))
}

/** `from` and `to` are VM names or IP addresses. `number` is the port, the ICMP type (empty for a ping) or the IP protocol. */
export function checkConnection(project: string, from: string, to: string, protocol: string, number: string): Promise<NetworkCheck> {
  const field = protocol === 'icmp' ? 'icmp_type' : protocol === 'ip' ? 'protocol_number' : 'port'
  const query = new URLSearchParams({ from, to, protocol, ...(number && { [field]: number }) })
  return request<NetworkCheck>('GET', `/v1/projects/${encodeURIComponent(project)}/network-check?${query}`)
}
