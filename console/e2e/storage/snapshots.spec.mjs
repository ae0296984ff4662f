// Creating, restoring and deleting snapshots, for one VM and in bulk.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, saveScreenshot, until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.image(page)
  for (const name of ['web', 'db']) await server.cli('launch', 'tiny', name, '--no-ssh-key')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const PROJECT = '/v1/projects/default'
const row = (name) => page.locator(`li[data-name="${name}"]`)
const ready = (name) => row(name).locator('[data-state=ready]')
const tasks = async (action) =>
  (await server.api(page, 'GET', `${PROJECT}/tasks`)).items.filter(
    (task) => task.spec.action === action,
  )

test('a VM without snapshots explains how to create the first one', async () => {
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await page.getByText('No snapshots yet.').waitFor()
  await page.getByText('novacron snapshot create web before').waitFor()
})

test('a snapshot is taken by keyboard alone, and shows when it is ready', async () => {
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await page.getByRole('button', { name: 'Take a snapshot', disabled: false }).focus()
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  await page.keyboard.type('before')
  await page.keyboard.press('Enter')
  await ready('web.before').waitFor()
  await row('web.before').getByText('File-system consistent').waitFor()
  await row('web.before').getByText('1 disk, 1 MiB').waitFor()
  assert.equal(await page.getByRole('dialog').count(), 0)
})

test('a name that is taken is refused at its field', async () => {
  server.expectedErrors = [/status of 409/]
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await page.getByRole('button', { name: 'Take a snapshot' }).click()
  await page.getByLabel(/\bname\b/i).fill('before')
  await page.getByRole('button', { name: 'Take', exact: true }).click()
  await page
    .getByRole('dialog')
    .getByRole('alert')
    .getByText(/exists|taken/)
    .first()
    .waitFor()
})

test('a schedule is set, shown with its next run, and removed', async () => {
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  const section = page.getByRole('region', { name: 'Schedule' })
  await section.getByText('No snapshot schedule.').waitFor()
  await section.getByRole('button', { name: 'Add a schedule' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Keep daily').fill('x')
  assert.ok(await dialog.getByRole('button', { name: 'Save' }).isDisabled(), 'x is no number')
  await dialog.getByLabel('Keep daily').fill('7')
  await dialog.getByLabel('Keep weekly').fill('4')
  await dialog.getByLabel('At (UTC)').fill('02:30')
  await dialog.getByText('novacron snapshot schedule web --daily 7 --weekly 4 --at 02:30').waitFor()
  await saveScreenshot(page, 'schedule')
  await dialog.getByRole('button', { name: 'Save' }).click()
  await section.getByText('keeps 7 daily and 4 weekly, at 02:30 UTC').waitFor()
  await section.locator('[data-cadence=weekly]').getByText('next').waitFor()
  await server.cli('snapshot', 'schedule', 'web', '--none')
  await section.getByText('No snapshot schedule.').waitFor()
})

test('restoring a running VM says what is lost, stops it first, and starts it again', async () => {
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await row('web.before').getByRole('button', { name: 'Restore before' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByText('is lost').waitFor()
  await dialog.getByText('web-root').waitFor()
  assert.equal(await page.evaluate(() => document.activeElement?.textContent), 'Cancel')
  const confirm = dialog.getByRole('button', { name: 'Stop and restore' })
  assert.ok(await confirm.isDisabled(), 'stopping the VM needs confirmation')
  await saveScreenshot(page, 'restore')
  await dialog.getByRole('checkbox', { name: /stop it first/ }).check()
  await confirm.click()
  await until(
    'it was restored',
    async () => (await tasks('restore'))[0]?.status.state === 'succeeded',
  )
  await page
    .getByRole('heading', { level: 1 })
    .locator('..')
    .locator('[data-state=running]')
    .waitFor()
  assert.equal(await page.getByRole('dialog').count(), 0)
})

test('a stopped VM is restored at once', async () => {
  await server.cli('stop', 'web')
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await row('web.before').getByRole('button', { name: 'Restore before' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByRole('button', { name: 'Restore', exact: true }).click()
  await until(
    'it was restored again',
    async () =>
      (await tasks('restore')).filter((task) => task.status.state === 'succeeded').length === 2,
  )
  const vm = await server.api(page, 'GET', `${PROJECT}/vms/web`)
  assert.equal(vm.spec.run, 'stopped')
})

test('several VMs are snapshotted from the list', async () => {
  await page.goto(`${server.base}/p/default/vms`)
  await page.getByLabel('Select all VMs').check()
  await page.getByRole('button', { name: 'Snapshot', exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill('both')
  await page.getByRole('button', { name: 'Take', exact: true }).click()
  for (const vm of ['web', 'db']) {
    await page.goto(`${server.base}/p/default/vms/${vm}/snapshots`)
    await ready(`${vm}.both`).waitFor()
  }
})

test('snapshots are nested under their parents', async () => {
  // `both` was taken after a restore of `before`. Restore it again and take `other`.
  await server.cli('snapshot', 'restore', 'web', 'before', '--yes')
  await server.cli('snapshot', 'create', 'web', 'other')
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await ready('web.other').waitFor()
  const all = page.getByRole('list', { name: 'Snapshots' }).getByRole('listitem')
  const lines = await all.evaluateAll((items) =>
    items.map((item) => `${item.dataset.name} ${item.ariaLevel}`),
  )
  assert.deepEqual(lines, ['web.before 1', 'web.both 2', 'web.other 2'])
  await row('web.other').getByText('current').waitFor()
  const left = (name) =>
    row(name)
      .getByRole('button', { name: /^Restore/ })
      .locator('../..')
      .locator('[data-state]')
      .evaluate((mark) => mark.getBoundingClientRect().x)
  assert.ok((await left('web.other')) > (await left('web.before')), 'a child is indented')
  await rowAction(page, 'other', 'Delete')
  await page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click()
  await until('it is gone', async () => (await row('web.other').count()) === 0)
})

test('a snapshot is deleted after confirmation', async () => {
  await page.goto(`${server.base}/p/default/vms/web/snapshots`)
  await ready('web.both').waitFor()
  await saveScreenshot(page, 'snapshots')
  await rowAction(page, 'both', 'Delete')
  await page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click()
  await until('it is gone', async () => (await row('web.both').count()) === 0)
  await row('web.before').waitFor()
})
