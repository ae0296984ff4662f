// The settings and warnings of large volumes and slow guests.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('a terabyte volume with small clusters has a warning', async () => {
  await page.goto(`${server.base}/p/default/volumes`)
  await page.getByRole('button', { name: 'Create a volume' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('data')
  await dialog.getByLabel('Size').fill('1TiB')
  await dialog.getByLabel('qcow2 clusters').selectOption('65536')
  await saveScreenshot(page, 'cluster-size')
  await dialog.getByRole('button', { name: 'Create' }).click()

  await page.getByText('pauses its guest for about 5 s').waitFor()
  await saveScreenshot(page, 'volume-warning')
})

test('a VM’s timeouts are edited', async () => {
  await server.cli('create', 'db', '--disk', '1GiB')
  await page.goto(`${server.base}/p/default/vms/db/hardware`)
  await page.getByRole('button', { name: 'Edit timeouts' }).click()
  await page.getByLabel('Shutdown').fill('10m')
  await saveScreenshot(page, 'timeouts')
  await page.getByRole('button', { name: 'Save' }).click()

  await page.getByText('10m', { exact: true }).waitFor()
  assert.match(await server.cli('show', 'db'), /shutdown 600 s/)
})
