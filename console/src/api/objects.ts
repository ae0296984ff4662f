// Creates and changes objects of any kind. The kind selects the type of the request body from the generated schema.
import { cacheCreated, cacheObject, cacheTask } from './cache'
import { request } from './client'
import { listPath, objectPath } from './kinds'
import { projectOf } from './refs'
import type {
  CreatableKind,
  Draft,
  KnownFields,
  Patch,
  PatchableKind,
  Spec,
  SpecPatch,
  VerbBody,
} from './requestTypes'
import type { AnyObject, KindName, Kinds, Meta, Task } from './types'

/** The object to patch, as it was read. */
interface PatchTarget {
  meta: Pick<Meta, 'name' | 'project' | 'revision'>
}

/** Creates an object and adds it to the cached list. A cluster-wide kind ignores `project`. */
export async function createObject<K extends CreatableKind, Value extends Spec<K>>(
  kind: K,
  project: string,
  name: string,
  spec: Value & KnownFields<Value, Spec<K>>,
): Promise<void> {
  cacheCreated(
    kind,
    await post<AnyObject>(kind, project, { meta: { name }, spec }, crypto.randomUUID()),
  )
}

/** Creates an object from a whole draft, and leaves the cache to the watch stream. Repeating an idempotency key creates no second object. */
export function createFromDraft<K extends CreatableKind, Created = Kinds[K]>(
  kind: K,
  project: string,
  draft: Draft<K>,
  idempotencyKey: string = crypto.randomUUID(),
): Promise<Created> {
  return post(kind, project, draft, idempotencyKey)
}

function post<Created>(
  kind: KindName,
  project: string,
  body: unknown,
  idempotencyKey: string,
): Promise<Created> {
  return request('POST', listPath(kind, project), {
    body,
    headers: { 'idempotency-key': idempotencyKey },
  })
}

/** Patches the spec and caches the result. Fails with `precondition_failed` if the spec has changed since `object` was read. */
export async function patchSpec<K extends PatchableKind, Value extends SpecPatch<K>>(
  kind: K,
  object: PatchTarget,
  spec: Value & KnownFields<Value, SpecPatch<K>>,
): Promise<void> {
  cacheObject(kind, await patchIfUnchanged(kind, object, { spec }))
}

/** As `patchSpec`, whatever the object's revision is. */
export async function patchLatestSpec<K extends PatchableKind, Value extends SpecPatch<K>>(
  kind: K,
  project: string,
  name: string,
  spec: Value & KnownFields<Value, SpecPatch<K>>,
): Promise<void> {
  cacheObject(
    kind,
    await request<AnyObject>('PATCH', objectPath(kind, project, name), { body: { spec } }),
  )
}

/** As `patchSpec`, for a patch that may include `meta`. Returns the result instead of caching it. */
export function patchObject<K extends PatchableKind>(
  kind: K,
  object: PatchTarget,
  patch: Patch<K>,
): Promise<Kinds[K]> {
  return patchIfUnchanged(kind, object, patch)
}

function patchIfUnchanged<K extends KindName>(
  kind: K,
  object: PatchTarget,
  body: unknown,
): Promise<Kinds[K]> {
  const headers = { 'if-match': `"${object.meta.revision}"` }
  return request('PATCH', objectPath(kind, projectOf(object), object.meta.name), { body, headers })
}

/** Starts the task of a verb, such as `restore`. The task appears in the drawer. */
export async function startVerb<K extends KindName, Verb extends string>(
  kind: K,
  object: AnyObject,
  verb: Verb,
  body: VerbBody<K, Verb>,
): Promise<void> {
  cacheTask(
    await request<Task>(
      'POST',
      `${objectPath(kind, projectOf(object), object.meta.name)}/${verb}`,
      { body },
    ),
  )
}
