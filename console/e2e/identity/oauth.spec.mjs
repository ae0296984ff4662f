// SSO sign-in at the HTTP level: the attacks of RFC 9700, and changing group memberships.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { begin, consent, finish, post, register, signIn } from '../support/providers/client.mjs'
import { startGithub } from '../support/providers/github.mjs'
import { startOidc } from '../support/providers/oidc.mjs'
import { TestServer } from '../support/server.mjs'

let server, staff, other
const providers = []
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  staff = await provider('staff')
  other = await provider('other')
})
after(() => Promise.all([server, ...providers].map((item) => item?.end())))

async function provider(name, ...scopeArgs) {
  const started = await startOidc(server, name)
  providers.push(started)
  await register(server, started, '--scope', 'groups', ...scopeArgs)
  await role('grant', 'member', 'dev', name, ...scopeArgs)
  return started
}

const role = (verb, name, group, providerName, ...scopeArgs) =>
  server.cli('role', verb, name, '--group', group, '--provider', providerName, ...scopeArgs)
const rolesOf = async (user) =>
  (await server.list('grant'))
    .filter(({ spec }) => spec.user.name === user)
    .map(({ spec }) => spec.role)
    .sort()
const responseFor = async (login, name = 'staff') => consent(await begin(server, name), login)
const statusOf = async ({ tokens }, path) =>
  (await fetch(server.base + path, { headers: { authorization: `Bearer ${tokens.access}` } }))
    .status

function assertRefused(response, pattern, status = 401) {
  assert.match(response.detail ?? 'the sign-in succeeded', pattern)
  assert.equal(response.status, status)
}

test('a response with a wrong or missing state is refused', async () => {
  const response = await responseFor('ana')
  for (const state of ['other', undefined])
    assertRefused(
      await finish(server, { ...response, state }),
      /response belongs to another sign-in/,
    )
  assert.equal((await finish(server, response)).user, 'ana')
})

test('an ID token with another nonce, or none, is refused', async () => {
  for (const tamper of [(query) => query.set('nonce', 'other'), (query) => query.delete('nonce')]) {
    const started = await begin(server, 'staff')
    tamper(started.url.searchParams)
    assertRefused(
      await finish(server, await consent(started, 'ana')),
      /its nonce belongs to another sign-in/,
    )
  }
})

test('a stolen code is useless in the thief’s sign-in attempt', async () => {
  const { code } = await responseFor('ana')
  assertRefused(
    await finish(server, { ...(await responseFor('thief')), code }),
    /the provider reported invalid_grant/,
  )
})

test('a code for a swapped challenge serves neither the victim nor the thief', async () => {
  const [victim, thief] = [await begin(server, 'staff'), await begin(server, 'staff')]
  victim.url.searchParams.set('code_challenge', thief.url.searchParams.get('code_challenge'))
  assertRefused(
    await finish(server, await consent(victim, 'ana')),
    /the provider reported invalid_grant/,
  )
  const { code } = await consent(victim, 'ana')
  assertRefused(
    await finish(server, { ...(await consent(thief, 'thief')), code }),
    /its nonce belongs to another sign-in/,
  )
})

test('a code is single-use', async () => {
  const response = await responseFor('ana')
  assert.equal((await finish(server, response)).user, 'ana')
  assertRefused(await finish(server, response), /the provider reported invalid_grant/)
})

test('a response from one provider is not accepted for another', async () => {
  const response = await responseFor('ana')
  const mixed = {
    ...(await responseFor('ana', 'other')),
    attempt: response.attempt,
    state: response.state,
  }
  assertRefused(await finish(server, mixed), /was started with another provider/)
  for (const iss of [other.issuer, undefined])
    assertRefused(await finish(server, { ...response, iss }), /not from the expected provider/)
})

test('a sign-in attempt cannot be forged or altered', async () => {
  const response = await responseFor('ana')
  const altered = [...response.attempt].with(60, response.attempt[60] === 'a' ? 'b' : 'a').join('')
  for (const attempt of ['', btoa('{"flow":{"Device":"x"}}'), altered])
    assertRefused(await finish(server, { ...response, attempt }), /was not started on this cluster/)
})

test('a login whose groups have no role is refused, and no user is created', async () => {
  staff.groups.guest = ['visitors']
  const before = await server.list('user')
  assertRefused(
    await signIn(server, 'staff', 'guest'),
    /none of your groups is mapped to a role/,
    403,
  )
  assert.deepEqual(await server.list('user'), before)
})

test('a user who left the group loses grants and sessions at the next sign-in', async () => {
  const session = await signIn(server, 'staff', 'bo')
  assert.deepEqual([await rolesOf('bo'), await statusOf(session, '/v1/session')], [['member'], 200])
  staff.groups.bo = []
  assertRefused(await signIn(server, 'staff', 'bo'), /none of your groups is mapped to a role/, 403)
  assert.deepEqual([await rolesOf('bo'), await statusOf(session, '/v1/session')], [[], 401])
})

test('revoking a role from a group takes effect immediately', async () => {
  staff.groups.cy = ['dev', 'ops']
  await role('grant', 'operator', 'ops', 'staff', '--system')
  const session = await signIn(server, 'staff', 'cy')
  assert.deepEqual(
    [await rolesOf('cy'), await statusOf(session, '/v1/cluster/key')],
    [['member', 'operator'], 200],
  )
  await role('revoke', 'operator', 'ops', 'staff', '--system')
  assert.deepEqual(
    [await rolesOf('cy'), await statusOf(session, '/v1/cluster/key')],
    [['member'], 403],
  )
})

test('a matching login name does not take over a local user or another provider’s user', async () => {
  await server.cli('user', 'create', 'boss')
  await server.cli('role', 'grant', 'admin', '--user', 'boss', '--system')
  for (const [name, user] of [
    ['staff', 'boss-2'],
    ['other', 'boss-3'],
    ['staff', 'boss-2'],
  ]) {
    const session = await signIn(server, name, 'boss')
    assert.deepEqual([session.user, session.system], [user, false])
  }
  assert.deepEqual(await rolesOf('boss'), ['admin'])
})

test('a disabled user cannot sign in', async () => {
  await signIn(server, 'staff', 'di')
  await server.cli('user', 'set', 'di', '--disabled')
  assertRefused(await signIn(server, 'staff', 'di'), /user "di" is disabled/, 403)
})

test('an organization’s provider signs users in but is not listed', async () => {
  await server.cli('organization', 'create', 'acme')
  await provider('acme', '--organization', 'acme')
  assert.deepEqual(await (await fetch(`${server.base}/v1/session/providers`)).json(), {
    providers: ['other', 'staff'],
  })
  assert.equal((await signIn(server, 'acme', 'ana')).user, 'acme-ana')
})

test('an unreachable provider is reported at the start and the end of a sign-in', async () => {
  const offline = await provider('away')
  const response = await responseFor('ana', 'away')
  offline.end()
  assertRefused(await finish(server, response), /the identity provider cannot be used/, 503)
  assertRefused(
    await post(server, '/v1/session/attempts', { provider: 'away' }),
    /the identity provider cannot be used/,
    503,
  )
})

test('the client secret survives a data key rotation, and sessions do not', async () => {
  const session = await signIn(server, 'staff', 'ana')
  await server.cli('cluster', 'key', 'rotate', '--yes')
  assert.equal(await statusOf(session, '/v1/session'), 401)
  assert.equal((await signIn(server, 'staff', 'ana')).user, 'ana')
})

test('GitHub organizations and teams are groups, and users are identified by ID', async () => {
  const github = await startGithub('github')
  providers.push(github)
  await register(server, github, '--kind', 'github')
  await role('grant', 'viewer', 'octo', 'github')
  await role('grant', 'member', 'octo/team-119', 'github')
  const response = await responseFor('Mona', 'github')
  assert.equal((await finish(server, response)).user, 'mona')
  assert.deepEqual(await rolesOf('mona'), ['member', 'viewer'])
  assertRefused(await finish(server, response), /the provider reported bad_verification_code/)
  github.user.login = 'Renamed'
  assert.equal((await signIn(server, 'github')).user, 'mona')
})
