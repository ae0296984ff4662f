// NovaCron as a provider's client: registration, and an HTTP sign-in in steps that tests can tamper with.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

export const CLIENT = 'novacron'
/** Contains characters that need URL encoding. */
export const SECRET = 'kept: 100% +safe/&'

export async function register(server, { name, issuer }, ...more) {
  const args = [
    '--data-dir',
    server.data,
    'provider',
    'create',
    name,
    '--issuer',
    issuer,
    '--client-id',
    CLIENT,
    '--client-secret',
    ...more,
  ]
  const created = promisify(execFile)(server.bin, args)
  created.child.stdin.end(`${SECRET}\n`)
  assert.doesNotMatch((await created).stderr, /warning/)
}

export async function post(server, path, body) {
  const response = await fetch(server.base + path, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  })
  return { ...(await response.json()), status: response.status }
}

export async function begin(server, name) {
  const { attempt, url, detail } = await post(server, '/v1/session/attempts', { provider: name })
  assert.ok(attempt, detail)
  return { name, attempt, url: new URL(url) }
}

/** Follows the provider's redirects like a browser, and returns the response that it would send to NovaCron. */
export async function consent({ name, attempt, url }, login) {
  const [provider, cookies] = [url.origin, new Map()]
  while (url.origin === provider) {
    if (url.pathname.startsWith('/interaction/')) url.searchParams.set('login', login)
    const response = await fetch(url, {
      redirect: 'manual',
      headers: { cookie: [...cookies.values()].join('; ') },
    })
    for (const cookie of response.headers.getSetCookie())
      cookies.set(cookie.split('=')[0], cookie.split(';')[0])
    assert.ok(response.headers.has('location'), await response.text())
    url = new URL(response.headers.get('location'), url)
  }
  assert.ok(url.searchParams.has('code'), url.search)
  return { name, attempt, ...Object.fromEntries(url.searchParams) }
}

export const finish = (server, provider) => post(server, '/v1/session', { provider, tokens: true })

export const signIn = async (server, name, login) =>
  finish(server, await consent(await begin(server, name), login))
