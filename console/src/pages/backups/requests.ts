// The API requests of the backup pages. A request's task appears in the drawer.
import { cacheObject, cacheTask } from '../../api/cache'
import { request } from '../../api/client'
import { listPath, objectPath } from '../../api/kinds'
import type { AnyObject, BackupKey, KindName, Kinds, Task } from '../../api/types'

export const projectOf = (object: AnyObject): string => object.meta.project ?? 'default'

export async function createObject(kind: KindName, project: string, name: string, spec: object): Promise<void> {
  await request('POST', listPath(kind, project), { body: { meta: { name }, spec }, headers: { 'idempotency-key': crypto.randomUUID() } })
}

/** Applies a merge patch to the spec, unless the object has changed since it was read. */
export async function patchSpec<K extends KindName>(kind: K, object: AnyObject, spec: object): Promise<void> {
  const headers = { 'if-match': `"${object.meta.revision}"` }
  cacheObject(kind, await request<Kinds[K]>('PATCH', objectPath(kind, projectOf(object), object.meta.name), { body: { spec }, headers }))
}

export async function startVerb(kind: KindName, object: AnyObject, verb: string, body: object = {}): Promise<void> {
  cacheTask(await request<Task>('POST', `${objectPath(kind, projectOf(object), object.meta.name)}/${verb}`, { body }))
}

/** `STEM-20260131-120000-a1b2`, as the CLI names backups and jobs. */
export function timestamped(stem: string): string {
  const digits = new Date().toISOString().replace(/\D/g, '')
  return `${stem.slice(0, 42)}-${digits.slice(0, 8)}-${digits.slice(8, 14)}-${crypto.randomUUID().slice(0, 4)}`
}

export function startJob(project: string, operation: string, spec: object): Promise<void> {
  return createObject('backup-job', project, timestamped(operation), { operation, ...spec })
}

/** Saves the key as a file. */
export async function downloadKey(key: BackupKey): Promise<void> {
  const exported = await request<{ key: string }>('POST', `${objectPath('backup-key', projectOf(key), key.meta.name)}/export`, { body: {} })
  const link = document.createElement('a')
  link.href = URL.createObjectURL(new Blob([`${exported.key}\n`], { type: 'text/plain' }))
  link.download = `${projectOf(key)}-${key.meta.name}.key`
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000)
}
