// Whom a provider's word lets in and whom not, over plain HTTP: the attacks of RFC 9700, and groups that change.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { begin, consent, finish, post, register, signIn } from '../support/providers/client.mjs'
import { startGithub } from '../support/providers/github.mjs'
import { startOidc } from '../support/providers/oidc.mjs'
import { World } from '../support/world.mjs'

let world, staff, other
const providers = []
before(async () => {
  world = await World.start({ hosts: 1 })
  staff = await provider('staff')
  other = await provider('other')
})
after(() => Promise.all([world, ...providers].map((each) => each?.end())))

async function provider(name, ...place) {
  const started = await startOidc(world, name)
  providers.push(started)
  await register(world, started, '--scope', 'groups', ...place)
  await role('grant', 'member', 'dev', name, ...place)
  return started
}

const role = (verb, name, group, of, ...place) => world.cli('role', verb, name, '--group', group, '--provider', of, ...place)
const rolesOf = async (user) => (await world.list('grant')).filter(({ spec }) => spec.user.name === user).map(({ spec }) => spec.role).sort()
const answerFor = async (login, name = 'staff') => consent(await begin(world, name), login)
const statusOf = async ({ tokens }, path) => (await fetch(world.base + path, { headers: { authorization: `Bearer ${tokens.access}` } })).status

function refused(answer, why, status = 401) {
  assert.match(answer.detail ?? 'it was let in', why)
  assert.equal(answer.status, status)
}

test('an answer with another state, or none, is refused', async () => {
  const answer = await answerFor('ana')
  for (const state of ['other', undefined]) refused(await finish(world, { ...answer, state }), /response belongs to another sign-in/)
  assert.equal((await finish(world, answer)).user, 'ana')
})

test('an ID token with another nonce, or none, is refused', async () => {
  for (const tamper of [(query) => query.set('nonce', 'other'), (query) => query.delete('nonce')]) {
    const begun = await begin(world, 'staff')
    tamper(begun.url.searchParams)
    refused(await finish(world, await consent(begun, 'ana')), /its nonce belongs to another sign-in/)
  }
})

test('a stolen code is worth nothing in the attempt of the thief', async () => {
  const { code } = await answerFor('ana')
  refused(await finish(world, { ...(await answerFor('thief')), code }), /the provider reported invalid_grant/)
})

test('a code for a swapped challenge serves neither the victim nor the thief', async () => {
  const [victim, thief] = [await begin(world, 'staff'), await begin(world, 'staff')]
  victim.url.searchParams.set('code_challenge', thief.url.searchParams.get('code_challenge'))
  refused(await finish(world, await consent(victim, 'ana')), /the provider reported invalid_grant/)
  const { code } = await consent(victim, 'ana')
  refused(await finish(world, { ...(await consent(thief, 'thief')), code }), /its nonce belongs to another sign-in/)
})

test('a code counts once', async () => {
  const answer = await answerFor('ana')
  assert.equal((await finish(world, answer)).user, 'ana')
  refused(await finish(world, answer), /the provider reported invalid_grant/)
})

test('no provider passes for another', async () => {
  const answer = await answerFor('ana')
  const mixed = { ...(await answerFor('ana', 'other')), attempt: answer.attempt, state: answer.state }
  refused(await finish(world, mixed), /was started with another provider/)
  for (const iss of [other.issuer, undefined]) refused(await finish(world, { ...answer, iss }), /not from the expected provider/)
})

test('an attempt cannot be made up or altered', async () => {
  const answer = await answerFor('ana')
  const altered = [...answer.attempt].with(60, answer.attempt[60] === 'a' ? 'b' : 'a').join('')
  for (const attempt of ['', btoa('{"flow":{"Device":"x"}}'), altered]) refused(await finish(world, { ...answer, attempt }), /was not started on this cluster/)
})

test('whose groups have no role is refused, and no user is made', async () => {
  staff.groups.guest = ['visitors']
  const before = await world.list('user')
  refused(await signIn(world, 'staff', 'guest'), /none of your groups is mapped to a role/, 403)
  assert.deepEqual(await world.list('user'), before)
})

test('who has lost the group loses grants and sessions at the next sign-in', async () => {
  const session = await signIn(world, 'staff', 'bo')
  assert.deepEqual([await rolesOf('bo'), await statusOf(session, '/v1/session')], [['member'], 200])
  staff.groups.bo = []
  refused(await signIn(world, 'staff', 'bo'), /none of your groups is mapped to a role/, 403)
  assert.deepEqual([await rolesOf('bo'), await statusOf(session, '/v1/session')], [[], 401])
})

test('a role that is taken from a group is gone at once', async () => {
  staff.groups.cy = ['dev', 'ops']
  await role('grant', 'operator', 'ops', 'staff', '--system')
  const session = await signIn(world, 'staff', 'cy')
  assert.deepEqual([await rolesOf('cy'), await statusOf(session, '/v1/cluster/key')], [['member', 'operator'], 200])
  await role('revoke', 'operator', 'ops', 'staff', '--system')
  assert.deepEqual([await rolesOf('cy'), await statusOf(session, '/v1/cluster/key')], [['member'], 403])
})

test('an equal login takes over neither a local user nor that of another provider', async () => {
  await world.cli('user', 'create', 'boss')
  await world.cli('role', 'grant', 'admin', '--user', 'boss', '--system')
  for (const [name, user] of [['staff', 'boss-2'], ['other', 'boss-3'], ['staff', 'boss-2']]) {
    const session = await signIn(world, name, 'boss')
    assert.deepEqual([session.user, session.system], [user, false])
  }
  assert.deepEqual(await rolesOf('boss'), ['admin'])
})

test('a disabled user stays out', async () => {
  await signIn(world, 'staff', 'di')
  await world.cli('user', 'set', 'di', '--disabled')
  refused(await signIn(world, 'staff', 'di'), /user "di" is disabled/, 403)
})

test('the provider of an organization lets in, and is not listed', async () => {
  await world.cli('organization', 'create', 'acme')
  await provider('acme', '--organization', 'acme')
  assert.deepEqual(await (await fetch(`${world.base}/v1/session/providers`)).json(), { providers: ['other', 'staff'] })
  assert.equal((await signIn(world, 'acme', 'ana')).user, 'acme-ana')
})

test('a provider that is away is said to be, at either end of an attempt', async () => {
  const away = await provider('away')
  const answer = await answerFor('ana', 'away')
  away.end()
  refused(await finish(world, answer), /the identity provider cannot be used/, 503)
  refused(await post(world, '/v1/session/attempts', { provider: 'away' }), /the identity provider cannot be used/, 503)
})

test('the secret of the client outlives the data key, and sessions do not', async () => {
  const session = await signIn(world, 'staff', 'ana')
  await world.cli('cluster', 'key', 'rotate', '--yes')
  assert.equal(await statusOf(session, '/v1/session'), 401)
  assert.equal((await signIn(world, 'staff', 'ana')).user, 'ana')
})

test('on GitHub organizations and teams are the groups, and a user is known by number', async () => {
  const github = await startGithub('github')
  providers.push(github)
  await register(world, github, '--kind', 'github')
  await role('grant', 'viewer', 'octo', 'github')
  await role('grant', 'member', 'octo/team-119', 'github')
  const answer = await answerFor('Mona', 'github')
  assert.equal((await finish(world, answer)).user, 'mona')
  assert.deepEqual(await rolesOf('mona'), ['member', 'viewer'])
  refused(await finish(world, answer), /the provider reported bad_verification_code/)
  github.user.login = 'Renamed'
  assert.equal((await signIn(world, 'github')).user, 'mona')
})
