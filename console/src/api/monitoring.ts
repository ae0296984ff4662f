// Actions of alert routes.
import { request } from './client'
import { objectPath } from './kinds'
import type { AlertRoute } from './types'

/** The route's status shows the result. */
export function testRoute(route: AlertRoute): Promise<AlertRoute> {
  return request(
    'POST',
    `${objectPath('alert-route', route.meta.project ?? '', route.meta.name)}/test`,
    { body: {} },
  )
}
