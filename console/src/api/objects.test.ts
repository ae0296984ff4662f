import { afterEach, expect, test, vi } from 'vitest'
import { keys, queryClient } from './cache'
import { createObject, patchLatestSpec, patchSpec, startVerb } from './objects'
import type { AnyObject } from './types'

const network = {
  meta: { name: 'lan', project: 'team', uid: 'a', revision: 7 },
  spec: {},
  status: {},
} as AnyObject

/** Answers every request with `network`. */
function stubServer() {
  const fetch = vi.fn<(path: string, init: RequestInit) => Promise<Response>>(() =>
    Promise.resolve(Response.json(network)),
  )
  vi.stubGlobal('fetch', fetch)
  return fetch
}

afterEach(() => {
  vi.unstubAllGlobals()
  queryClient.clear()
})

test('a patch names the revision that was read, unless it is for the latest spec', async () => {
  const fetch = stubServer()
  await patchSpec('network', network, { mtu: null })
  await patchLatestSpec('network', 'team', 'lan', { mtu: 1400 })
  expect(fetch.mock.calls[0]).toMatchObject([
    '/v1/projects/team/networks/lan',
    { body: '{"spec":{"mtu":null}}', headers: { 'if-match': '"7"' } },
  ])
  expect(fetch.mock.calls[1]?.[1].headers).not.toHaveProperty('if-match')
})

test('a new object is listed at once, but does not replace a newer one from the stream', async () => {
  stubServer()
  const list = keys.list('network', 'team')
  queryClient.setQueryData(list, { items: [] })
  await createObject('network', 'team', 'lan', {})
  expect(queryClient.getQueryData(list)).toMatchObject({ items: [network] })

  const newer = { ...network, meta: { ...network.meta, revision: 8 } }
  queryClient.setQueryData(list, { items: [newer] })
  await createObject('network', 'team', 'lan', {})
  expect(queryClient.getQueryData(list)).toMatchObject({ items: [newer] })
})

// `npm run typecheck` fails if one of these calls compiles.
test('the type checker rejects requests that the schema does not allow', async () => {
  stubServer()
  const misspelled = { kind: 'managed' as const, subnett: '10.0.0.0/24' }
  const nested = { panels: [{ title: 'CPU', expr: 'up', units: 'ratio' }] }
  // @ts-expect-error an unknown field in a variable
  await createObject('network', 'team', 'lan', misspelled)
  // @ts-expect-error an unknown field in a spread
  await patchSpec('network', network, { ...misspelled, mtu: 1400 })
  // @ts-expect-error an unknown field in a list item
  await patchLatestSpec('dashboard', 'team', 'mine', nested)
  // @ts-expect-error a value of the wrong type
  await patchSpec('network', network, { mtu: '1400' })
  // @ts-expect-error a missing field
  await createObject('backup', 'team', 'monday', { vm: 'web' })
  // @ts-expect-error a kind that only the server creates
  await createObject('task', 'team', 'start', {})
  // @ts-expect-error a verb of another kind
  await startVerb('network', network, 'restore', {})
  // @ts-expect-error an unknown field of a verb
  await startVerb('backup', network, 'restore', { inplace: true })
})
