// The verbs of sites and replications that have no task.
import { cacheObject } from '../../api/cache'
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import { projectOf } from '../../api/refs'
import type { AnyObject, Replication, Site } from '../../api/types'

async function perform(kind: 'site' | 'replication', object: AnyObject, verb: string) {
  const path = `${objectPath(kind, projectOf(object), object.meta.name)}/${verb}`
  cacheObject(kind, await request<AnyObject>('POST', path, { body: {} }))
}

export const allowStarts = (site: Site): Promise<void> => perform('site', site, 'allow-starts')

export const discardWrites = (replication: Replication): Promise<void> =>
  perform('replication', replication, 'discard')

export const acknowledgeDepartures = (replication: Replication): Promise<void> =>
  perform('replication', replication, 'acknowledge')
