// SSO with a real OpenID provider, from the console and the CLI.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import path from 'node:path'
import { after, afterEach, before, beforeEach, test } from 'node:test'
import { promisify } from 'node:util'
import { auditVariants } from '../support/audit.mjs'
import { register } from '../support/providers/client.mjs'
import { agree, startOidc } from '../support/providers/oidc.mjs'
import { navigate, until, TestServer } from '../support/server.mjs'

let server, staff, acme
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  staff = await startOidc(server, 'staff')
  acme = await startOidc(server, 'acme')
  await server.cli('organization', 'create', 'acme')
  await register(server, staff, '--scope', 'groups')
  await register(server, acme, '--scope', 'groups', '--organization', 'acme')
  for (const [provider, project] of [
    ['staff', 'team'],
    ['acme', 'acme:web'],
  ]) {
    await server.cli('project', 'create', project)
    await server.cli(
      'role',
      'grant',
      'member',
      '--group',
      'dev',
      '--provider',
      provider,
      '--project',
      project,
    )
  }
})
after(() => Promise.all([server, staff, acme].map((item) => item?.end())))
beforeEach(() => (server.expectedErrors = [/status of 401/]))
afterEach(() => server.checkConsoleErrors())

const press = (page, name) => page.getByRole('button', { name }).click()
const alert = (page, hasText) => page.getByRole('alert').filter({ hasText }).waitFor()

test('a group grants its role, and the sign-in returns to the requested page', async () => {
  const page = await server.newPage({ signedIn: false })
  let sessionRequests = 0
  page.on(
    'request',
    (request) =>
      (sessionRequests += request.method() === 'POST' && request.url().endsWith('/v1/session')),
  )
  await page.goto(`${server.base}/p/team/usage?by=hour`)
  await press(page, 'Sign in with staff')
  await agree(page, 'ana')
  await page.getByText('No usage in this period').waitFor()
  assert.equal(page.url(), `${server.base}/p/team/usage?by=hour`)
  assert.equal(sessionRequests, 1)
  assert.equal(
    await page
      .getByLabel('Scope', { exact: true })
      .or(page.getByRole('link', { name: 'Quotas', exact: true }))
      .count(),
    0,
  )

  await navigate(page, 'Users and access', 'Role grants')
  await page.getByRole('row', { name: /ana member project team/ }).waitFor()
  assert.equal(await page.getByRole('link', { name: 'Identity providers' }).count(), 0)
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByText('Your identity provider manages').waitFor()
  assert.equal(await page.getByRole('button', { name: /password|two-factor|Rotate/ }).count(), 0)
  await page.context().close()
})

test('the provider of an organization is found at its own page, and then remembered', async () => {
  const page = await server.newPage({ signedIn: false, bypassCSP: true })
  await page.goto(`${server.base}/signin/acme`)
  await press(page, 'Sign in with acme')
  await agree(page, 'bo')
  await page.waitForURL('**/p/acme:web')
  await press(page, /^User/)
  await page.getByRole('menuitem', { name: 'Sign out' }).click()
  for (const name of ['acme', 'staff'])
    await page.getByRole('button', { name: `Sign in with ${name}` }).waitFor()
  assert.deepEqual(await auditVariants(page, 'signin'), [])
  await page.context().close()
})

test('a refused user sees the reason, and the response is removed from the URL', async () => {
  server.expectedErrors.push(/status of 403/)
  staff.groups.guest = []
  const page = await server.newPage({ signedIn: false, bypassCSP: true })
  await page.goto(`${server.base}/signin/staff?code=1e3&state=x`)
  await alert(page, 'was not started in this tab')
  await press(page, 'Sign in with staff')
  await press(page, 'Deny')
  await alert(page, /access_denied.*The user said no/)
  await press(page, 'Sign in with staff')
  await agree(page, 'guest')
  await alert(page, 'None of your groups is mapped to a role')
  assert.equal(page.url(), `${server.base}/signin/staff`)
  assert.deepEqual(await auditVariants(page, 'refused'), [])
  await page.context().close()
})

test('the CLI signs in only if the user consents in a browser', async () => {
  const [agreed, denied] = await Promise.all([
    login('yes', (page) => agree(page, 'cy')),
    login('no', (page) => press(page, 'Deny')),
  ])
  assert.match(agreed.stdout, /signed in as cy/)
  assert.match((await remote('yes', 'whoami')).stdout, /Provider\W+staff/)
  assert.match(denied.stderr, /the provider reported access_denied/)
  assert.equal(denied.code, 5)
})

/** Runs the CLI as if on another machine, with its own contexts. */
function remote(home, ...args) {
  return promisify(execFile)(server.bin, args, {
    env: { XDG_CONFIG_HOME: path.join(server.data, home) },
    timeout: 60_000,
  })
}

async function login(home, decide) {
  const running = remote(home, 'login', server.base, '--provider', 'staff')
  const ended = running.catch((failure) => failure)
  const prompt = /open (\S+)\n.* code (\S+)\n/
  let stderr = ''
  running.child.stderr.on('data', (chunk) => (stderr += chunk))
  await until('the CLI prints the URL', () => prompt.test(stderr))
  const [, url, code] = prompt.exec(stderr)
  const page = await server.newPage({ signedIn: false })
  await page.goto(url)
  await press(page, code)
  await decide(page)
  return ended.finally(() => page.context().close())
}
