// A replicated pool, and the copies of a volume in it.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, saveScreenshot, TestServer } from '../support/server.mjs'

const VOLUME = '/v1/projects/default/volumes/data'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 3 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('a replicated pool is created, and its settings are changed', async () => {
  await page.goto(`${server.base}/pools`)
  await page.getByRole('button', { name: 'Create a pool' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('mirror')
  await dialog.getByLabel('Kind').selectOption('drbd')
  await dialog.getByLabel('Thin pool').fill('vg0/thin')
  await dialog.getByText('novacron pool create mirror --replicated --lvm vg0/thin').waitFor()
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await rowAction(page, 'mirror', 'Edit')
  await dialog.getByLabel('Resync rate').fill('50MiB')
  await dialog.getByLabel('Verification interval').fill('0s')
  await saveScreenshot(page, 'pool-replicated')
  await dialog.getByRole('button', { name: 'Save' }).click()
  await dialog.waitFor({ state: 'detached' })
  const { spec } = await server.api(page, 'GET', '/v1/pools/mirror')
  assert.deepEqual(spec.replication, {
    resync_rate: 50 * 1024 * 1024,
    rebuild_delay: 3600,
    verify_interval: 0,
  })
})

test('the copies of a volume are shown, moved and verified', async () => {
  await server.cli('volume', 'create', 'data', '--size', '1GiB', '--pool', 'mirror')
  await page.goto(`${server.base}/p/default/volumes`)
  const row = page.locator('tr[data-name=data]')
  const dialog = page.getByRole('dialog')
  await row.getByText('2 of 2 current').waitFor()
  await saveScreenshot(page, 'volumes-replicated')

  await rowAction(page, 'data', 'Relocate the second copy')
  await dialog.getByRole('option').waitFor({ state: 'attached' })
  const target = await dialog.getByLabel('Target node').inputValue()
  await saveScreenshot(page, 'volume-move-replica')
  await dialog.getByRole('button', { name: 'Move', exact: true }).click()
  await dialog.waitFor({ state: 'detached' })

  await rowAction(page, 'data', 'Verify the copies')
  await dialog.getByText(`${target}: current`).waitFor()
  await dialog.getByRole('button', { name: 'Verify', exact: true }).click()
  await dialog.waitFor({ state: 'detached' })
  await rowAction(page, 'data', 'Verify the copies')
  await dialog.getByText('no differences').waitFor()
  await saveScreenshot(page, 'volume-verify')
  assert.equal((await server.api(page, 'GET', VOLUME)).status.verification.mismatched_bytes, 0)
})
