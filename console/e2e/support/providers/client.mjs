// NovaCron as a provider's client: its registration, and a sign-in over plain HTTP, in steps that can be tampered with.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

export const CLIENT = 'novacron'
/** With what has to be encoded on its way. */
export const SECRET = 'kept: 100% +safe/&'

export async function register(world, { name, issuer }, ...more) {
  const args = ['--data-dir', world.data, 'provider', 'create', name, '--issuer', issuer, '--client-id', CLIENT, '--client-secret', ...more]
  const created = promisify(execFile)(world.bin, args)
  created.child.stdin.end(`${SECRET}\n`)
  assert.doesNotMatch((await created).stderr, /warning/)
}

export async function post(world, path, body) {
  const response = await fetch(world.base + path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })
  return { ...(await response.json()), status: response.status }
}

export async function begin(world, name) {
  const { attempt, url, detail } = await post(world, '/v1/session/attempts', { provider: name })
  assert.ok(attempt, detail)
  return { name, attempt, url: new URL(url) }
}

/** Goes through the provider as a browser would; gives what that would send to NovaCron. */
export async function consent({ name, attempt, url }, login) {
  const [provider, cookies] = [url.origin, new Map()]
  while (url.origin === provider) {
    if (url.pathname.startsWith('/interaction/')) url.searchParams.set('login', login)
    const response = await fetch(url, { redirect: 'manual', headers: { cookie: [...cookies.values()].join('; ') } })
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split('=')[0], cookie.split(';')[0])
    assert.ok(response.headers.has('location'), await response.text())
    url = new URL(response.headers.get('location'), url)
  }
  assert.ok(url.searchParams.has('code'), url.search)
  return { name, attempt, ...Object.fromEntries(url.searchParams) }
}

export const finish = (world, provider) => post(world, '/v1/session', { provider, tokens: true })

export const signIn = async (world, name, login) => finish(world, await consent(await begin(world, name), login))
