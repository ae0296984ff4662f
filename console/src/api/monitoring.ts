// Writes of alert rules, alert routes, silences and saved dashboards.
import { cacheObject } from './cache'
import { request } from './client'
import { listPath, objectPath } from './kinds'
import type { AlertRoute, AnyObject, KindName } from './types'

export async function createObject(kind: KindName, project: string, name: string, spec: object): Promise<void> {
  cacheObject(kind, await request<AnyObject>('POST', listPath(kind, project), { body: { meta: { name }, spec } }))
}

/** Fails if someone else has changed the object, because a patch replaces whole lists. */
export async function patchSpec(kind: KindName, object: AnyObject, spec: object): Promise<void> {
  const path = objectPath(kind, object.meta.project ?? '', object.meta.name)
  cacheObject(kind, await request<AnyObject>('PATCH', path, { body: { spec }, headers: { 'if-match': `"${object.meta.revision}"` } }))
}

/** The route's status shows the result. */
export function testRoute(route: AlertRoute): Promise<AlertRoute> {
  return request('POST', `${objectPath('alert-route', route.meta.project ?? '', route.meta.name)}/test`, { body: {} })
}
