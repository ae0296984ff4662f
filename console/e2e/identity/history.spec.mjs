// Who did what: found by object, opened to what differed, and proven.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { navigate, picture, World } from '../support/world.mjs'

let world
let page
before(async () => {
  world = await World.start({ hosts: 1 })
  page = await world.visitor()
  await world.cli('vm', 'create', 'web', '--memory', '1GiB')
  await world.cli('vm', 'create', 'other', '--memory', '1GiB')
  await world.cli('set', 'web', '--memory', '2GiB')
})
after(() => world?.end())
afterEach(() => world.checkComplaints())

const main = () => page.getByRole('main')

test('the audit is searched by object, and opens to what was before and after', async () => {
  await page.goto(`${world.base}/p/default`)
  await navigate(page, 'Activity', 'Audit log')
  await main().getByLabel('Object').fill('vm/web')
  await main().getByRole('button', { name: 'Find' }).click()
  await page.waitForURL(/object=vm%2Fweb/)
  const entries = main().locator('[data-audit]')
  await main().locator('[data-audit="vm.update"]').waitFor()
  assert.equal(await entries.count(), 2)
  await entries.first().locator('summary').click()
  await entries.first().getByText('1073741824 → 2147483648', { exact: true }).waitFor()
  await picture(page, 'audit')
})

test('the chain is checked, and its head is a command for another day', async () => {
  await main().getByRole('button', { name: 'Verify' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByText(/Verified \d+ entries/).waitFor()
  await dialog.getByText(/novacron audit verify --head/).first().waitFor()
})

test('tasks that have ended are found, too', async () => {
  await page.goto(`${world.base}/history/tasks?object=vm%2Fother`)
  await main().locator('[data-task]').filter({ hasText: 'create' }).waitFor()
})
