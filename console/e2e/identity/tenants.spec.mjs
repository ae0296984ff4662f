// A tenant's first day: an invitation, a password, a project, a quota, and nothing of the others.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { World } from '../support/world.mjs'

let world
before(async () => (world = await World.start({ hosts: 1 })))
after(() => world?.end())
afterEach(() => world.checkComplaints())

const PASSWORD = 'seven green kettles hum'

test('who is invited chooses a password, works in her project and learns of no other', async () => {
  world.expected = [/status of 401/]
  await world.cli('project', 'create', 'team')
  const invitation = /https?:\S+/.exec(await world.cli('user', 'create', 'ana'))?.[0]
  assert.ok(invitation, '`novacron user create` printed no link')
  await world.cli('role', 'grant', 'member', '--user', 'ana', '--project', 'team')

  const page = await world.visitor({ signedIn: false })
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
  await page.getByLabel('Name').fill('ana')
  await page.getByLabel('Password').fill(PASSWORD)
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.waitForURL('**/p/team')
  await page.context().close()
})

test('a quota is set, and shown beside what there is', async () => {
  const page = await world.visitor()
  await page.goto(`${world.base}/quotas`)
  await page.getByRole('button', { name: 'Set a quota' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('For').selectOption('project.default')
  await dialog.getByLabel('networks').fill('1')
  await dialog.getByRole('button', { name: 'Set', exact: true }).click()
  await page.getByText('networks 1 of 1').waitFor()
  const refused = await page.request.post(`${world.base}/v1/projects/default/networks`, {
    headers: { origin: world.base }, data: { meta: { name: 'lan' }, spec: {} },
  })
  assert.equal(refused.status(), 409, await refused.text())
  await page.context().close()
})
