// Repositories, backups, restores, policies and DR plans, from an empty cluster to a failover.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import path from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, navigate, saveScreenshot, TestServer, until } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
  await server.image(page)
  for (const name of ['db', 'web'])
    await server.cli('launch', 'tiny', name, '--disk', '2GiB', '--label', `tier=${name}`)
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const dialog = () => page.getByRole('dialog')
const click = (name, within = page) =>
  within.getByRole('button', { name, exact: true }).first().click()
const field = (name) => dialog().getByLabel(name, { exact: true })
const row = (name) => page.locator(`tr[data-name="${name}"]`)
const show = async (...words) => JSON.parse(await server.cli(...words, '-o', 'json'))

async function submit(name) {
  await click(name, dialog())
  await dialog().waitFor({ state: 'hidden' })
}

test('repositories are created, and an invalid path is reported at its field', async () => {
  server.expectedErrors = [/400|422/]
  await navigate(page, 'Backups', 'Repositories')
  for (const name of ['vault', 'offsite']) {
    await click('Create a repository')
    await field('Name').fill(name)
    await field('Path').fill('relative')
    await click('Create', dialog())
    await dialog().locator('[aria-invalid]').waitFor()
    await field('Path').fill(path.join(server.data, name))
    await submit('Create')
    await row(name).getByText('ready').waitFor()
  }
})

test('a VM is backed up, boot-tested and restored as a copy', async () => {
  await page.goto(`${server.base}/p/default/vms/web/backups`)
  await click('Create a backup')
  await field('Repository').selectOption('vault')
  await field('Name').fill('monday')
  await submit('Back up')
  await row('monday').getByText('ready').waitFor()
  await row('monday').getByRole('link').click()
  await click('Run a boot test')
  await page.locator('[data-state=passed]').waitFor()
  await until(
    'the screenshot is decoded',
    async () =>
      (await page.getByRole('img', { name: /screen/ }).evaluate((image) => image.naturalWidth)) ===
      640,
  )
  await saveScreenshot(page, 'backup')
  await click('Restore')
  await field('Name').fill('web-2')
  await dialog().getByText('novacron backup restore monday --name web-2 --start').waitFor()
  await saveScreenshot(page, 'restore')
  await submit('Restore')
  await until('the copy runs', async () => (await show('show', 'web-2')).status.state === 'running')
})

test('a restore in place needs the name of the VM, and shows why it is refused', async () => {
  server.expectedErrors = [/409/]
  await click('Restore')
  await field('Restore').selectOption('in-place')
  assert.ok(await dialog().getByRole('button', { name: 'Restore', exact: true }).isDisabled())
  await dialog()
    .getByLabel(/to confirm/)
    .fill('web')
  await click('Restore', dialog())
  await dialog()
    .getByText(/VM "web" is running/)
    .waitFor()
  await click('Cancel', dialog())
})

test('a policy is created, run, shown on its timeline and edited', async () => {
  await navigate(page, 'Backups', 'Backup policies')
  await click('Create a policy')
  await field('Name').fill('nightly')
  await field('Back up').selectOption('chosen')
  await field('Labels').fill('tier=db')
  await field('Repository').selectOption('vault')
  await field('Replicate to').selectOption('offsite')
  await field('Time zone').fill('Europe/Berlin')
  await field('Quota').fill('1GiB')
  await saveScreenshot(page, 'policy-form')
  await submit('Create')
  await row('nightly').getByText('daily at 02:00 Europe/Berlin').waitFor()
  const uncovered = page.getByRole('list', { name: 'VMs without a policy' })
  await until('db is covered', async () => (await uncovered.innerText()) === 'web\nweb-2')
  await saveScreenshot(page, 'policies')
  await row('nightly').getByRole('link').click()
  await click('Run now')
  await page.getByRole('heading', { name: 'Last run' }).waitFor()
  await page
    .getByRole('link', { name: /passed its boot test/ })
    .first()
    .waitFor()
  await page.getByText('db in offsite').waitFor()
  await until(
    'the run has ended',
    async () => (await show('backup', 'policy', 'show', 'nightly')).status.last_run,
  )
  await saveScreenshot(page, 'policy')
  await click('Edit')
  await field('Back up').selectOption('all')
  await field('Quota').fill('')
  await submit('Save')
  await row('web').waitFor()
  const { spec, status } = await show('backup', 'policy', 'show', 'nightly')
  assert.deepEqual([spec.selector, spec.quota, status.last_run.errors], [{}, undefined, []])
})

test('the key is exported as a file, and backups are copied to a second repository', async () => {
  await navigate(page, 'Overview')
  await page.getByText('has never been exported').waitFor()
  await saveScreenshot(page, 'overview')
  await page.getByRole('link', { name: 'has never been exported' }).click()
  await row('default').getByText(/never/).waitFor()
  await saveScreenshot(page, 'keys')
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    rowAction(page, 'default', 'Export'),
  ])
  assert.equal(
    await readFile(await download.path(), 'utf8'),
    await server.cli('backup', 'key', 'export'),
  )
  await navigate(page, 'Backups', 'Repositories')
  await click('More for vault')
  await page.getByRole('menuitem', { name: /Copy backups/ }).click()
  await submit('Copy backups')
  await row('offsite').getByText('sync: copied 1').waitFor()
  await saveScreenshot(page, 'repositories')
  await navigate(page, 'Backups', 'Backups')
  await row('monday').waitFor()
  await saveScreenshot(page, 'backups')
})

test('a DR plan shows its RPO, measures its RTO in a test, and fails over', async () => {
  await navigate(page, 'Disaster recovery')
  await click('Create a DR plan')
  await field('Name').fill('shop')
  await field('Repository').selectOption('offsite')
  await field('VMs of step 1').selectOption('db')
  await click('Add a step', dialog())
  await field('VMs of step 2').selectOption('web')
  await saveScreenshot(page, 'dr-plan-form')
  await submit('Create')
  const card = page.getByRole('region', { name: 'shop' })
  await card.getByText('ready').waitFor()
  await card.getByText('The oldest data is').waitFor()
  await saveScreenshot(page, 'dr-plans')
  await card.getByRole('link').click()
  await page
    .getByRole('group', { name: 'Current RPO' })
    .getByText(/\d+ (s|min)$/)
    .waitFor()
  await click('Test')
  await submit('Start the test')
  await page
    .getByRole('group', { name: 'Measured RTO' })
    .getByText(/in a test/)
    .waitFor()
  await server.cli('delete', 'db', 'web', '--force', '--yes')
  await click('Fail over')
  await dialog()
    .getByLabel(/to confirm/)
    .fill('shop')
  await submit('Fail over')
  await page.locator('[data-state=failed_over]').waitFor()
  await saveScreenshot(page, 'dr-plan')
  assert.equal((await show('show', 'db')).status.state, 'running')
})
