// Tenant onboarding: invitation, password, project, quota and isolation from other tenants.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { TestServer } from '../support/server.mjs'

let server
before(async () => (server = await TestServer.start({ hosts: 1 })))
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const PASSWORD = 'seven green kettles hum'

test('an invited user chooses a password and sees only their own project', async () => {
  server.expectedErrors = [/status of 401/]
  await server.cli('project', 'create', 'team')
  const invitation = /https?:\S+/.exec(await server.cli('user', 'create', 'ana'))?.[0]
  assert.ok(invitation, '`novacron user create` printed no link')
  await server.cli('role', 'grant', 'member', '--user', 'ana', '--project', 'team')

  const page = await server.newPage({ signedIn: false })
  await page.goto(invitation)
  await page.getByRole('heading', { name: 'Welcome, ana' }).waitFor()
  await page.getByLabel('New password').fill(PASSWORD)
  await page.getByRole('button', { name: 'Set password and sign in' }).click()
  await page.waitForURL('**/p/team')
  await page.getByRole('button', { name: 'Project team' }).click()
  await page.getByRole('menuitem', { name: 'Create a project' }).waitFor()
  assert.equal(await page.getByRole('menuitem', { name: 'default' }).count(), 0)
  await page.keyboard.press('Escape')

  await page.getByRole('button', { name: /^User/ }).click()
  await page.getByRole('menuitem', { name: 'Sign out' }).click()
  await page.getByLabel(/\bname\b/i).fill('ana')
  await page.getByLabel('Password').fill(PASSWORD)
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.waitForURL('**/p/team')
  await page.context().close()
})

test('a quota is set and shown next to the usage', async () => {
  const page = await server.newPage()
  await page.goto(`${server.base}/quotas`)
  await page.getByRole('button', { name: 'Set a quota' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('For').selectOption('project.default')
  await dialog.getByLabel('networks').fill('1')
  await dialog.getByRole('button', { name: 'Set', exact: true }).click()
  await page.getByText('networks 1 of 1').waitFor()
  const refused = await page.request.post(`${server.base}/v1/projects/default/networks`, {
    headers: { origin: server.base },
    data: { meta: { name: 'lan' }, spec: {} },
  })
  assert.equal(refused.status(), 409, await refused.text())
  await page.context().close()
})
