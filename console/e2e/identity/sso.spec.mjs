// Signing in by a real provider, with the console and with the command line.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import path from 'node:path'
import { after, afterEach, before, beforeEach, test } from 'node:test'
import { promisify } from 'node:util'
import { auditLooks } from '../support/audit.mjs'
import { register } from '../support/providers/client.mjs'
import { agree, startOidc } from '../support/providers/oidc.mjs'
import { navigate, until, World } from '../support/world.mjs'

let world, staff, acme
before(async () => {
  world = await World.start({ hosts: 1 })
  staff = await startOidc(world, 'staff')
  acme = await startOidc(world, 'acme')
  await world.cli('organization', 'create', 'acme')
  await register(world, staff, '--scope', 'groups')
  await register(world, acme, '--scope', 'groups', '--organization', 'acme')
  for (const [provider, project] of [['staff', 'team'], ['acme', 'acme:web']]) {
    await world.cli('project', 'create', project)
    await world.cli('role', 'grant', 'member', '--group', 'dev', '--provider', provider, '--project', project)
  }
})
after(() => Promise.all([world, staff, acme].map((each) => each?.end())))
beforeEach(() => (world.expected = [/status of 401/]))
afterEach(() => world.checkComplaints())

const press = (page, name) => page.getByRole('button', { name }).click()
const alert = (page, hasText) => page.getByRole('alert').filter({ hasText }).waitFor()

test('a group gives its role, and the way ends at the page that was asked for', async () => {
  const page = await world.visitor({ signedIn: false })
  let answers = 0
  page.on('request', (request) => (answers += request.method() === 'POST' && request.url().endsWith('/v1/session')))
  await page.goto(`${world.base}/p/team/usage?by=hour`)
  await press(page, 'Sign in with staff')
  await agree(page, 'ana')
  await page.getByText('No usage in this period').waitFor()
  assert.equal(page.url(), `${world.base}/p/team/usage?by=hour`)
  assert.equal(answers, 1)
  assert.equal(await page.getByLabel('Scope', { exact: true }).or(page.getByRole('link', { name: 'Quotas', exact: true })).count(), 0)

  await navigate(page, 'Users and access', 'Role grants')
  await page.getByRole('row', { name: /ana member project team/ }).waitFor()
  assert.equal(await page.getByRole('link', { name: 'Identity providers' }).count(), 0)
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByText('Your identity provider manages').waitFor()
  assert.equal(await page.getByRole('button', { name: /password|two-factor|Rotate/ }).count(), 0)
  await page.context().close()
})

test('the provider of an organization is found at its own page, and then remembered', async () => {
  const page = await world.visitor({ signedIn: false, bypassCSP: true })
  await page.goto(`${world.base}/signin/acme`)
  await press(page, 'Sign in with acme')
  await agree(page, 'bo')
  await page.waitForURL('**/p/acme:web')
  await press(page, /^User/)
  await page.getByRole('menuitem', { name: 'Sign out' }).click()
  for (const name of ['acme', 'staff']) await page.getByRole('button', { name: `Sign in with ${name}` }).waitFor()
  assert.deepEqual(await auditLooks(page, 'signin'), [])
  await page.context().close()
})

test('who is not let in reads why, and the address keeps nothing of the answer', async () => {
  world.expected.push(/status of 403/)
  staff.groups.guest = []
  const page = await world.visitor({ signedIn: false, bypassCSP: true })
  await page.goto(`${world.base}/signin/staff?code=1e3&state=x`)
  await alert(page, 'was not started in this tab')
  await press(page, 'Sign in with staff')
  await press(page, 'Deny')
  await alert(page, /access_denied.*The user said no/)
  await press(page, 'Sign in with staff')
  await agree(page, 'guest')
  await alert(page, 'None of your groups is mapped to a role')
  assert.equal(page.url(), `${world.base}/signin/staff`)
  assert.deepEqual(await auditLooks(page, 'refused'), [])
  await page.context().close()
})

test('the command line is signed in when its user agrees in a browser, and not otherwise', async () => {
  const [agreed, denied] = await Promise.all([login('yes', (page) => agree(page, 'cy')), login('no', (page) => press(page, 'Deny'))])
  assert.match(agreed.stdout, /signed in as cy/)
  assert.match((await remote('yes', 'whoami')).stdout, /Provider\W+staff/)
  assert.match(denied.stderr, /the provider reported access_denied/)
  assert.equal(denied.code, 5)
})

/** The command line of another machine, with its own contexts. */
function remote(home, ...args) {
  return promisify(execFile)(world.bin, args, { env: { XDG_CONFIG_HOME: path.join(world.data, home) }, timeout: 60_000 })
}

async function login(home, decide) {
  const running = remote(home, 'login', world.base, '--provider', 'staff')
  const ended = running.catch((failure) => failure)
  const told = /open (\S+)\n.* code (\S+)\n/
  let said = ''
  running.child.stderr.on('data', (more) => (said += more))
  await until('it says where to go', () => told.test(said))
  const [, url, code] = told.exec(said)
  const page = await world.visitor({ signedIn: false })
  await page.goto(url)
  await press(page, code)
  await decide(page)
  return ended.finally(() => page.context().close())
}
