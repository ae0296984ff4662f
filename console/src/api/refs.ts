// Builds object references, and finds the project of an object.
import type { KindName, Meta, ObjectRef } from './types'

export function refOf(kind: KindName, object: { meta: Meta }): ObjectRef {
  return { kind, name: object.meta.name, uid: object.meta.uid, project: object.meta.project }
}

export const projectOf = (object: { meta: Pick<Meta, 'project'> }): string =>
  object.meta.project ?? 'default'
