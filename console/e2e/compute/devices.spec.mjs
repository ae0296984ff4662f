// Device classes, and a VM that requests a host device.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer, until } from '../support/server.mjs'

let server, page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
})
afterEach(() => server.checkConsoleErrors())
after(() => server.end())

test('a device class is created, and a VM on a node without such a device is refused one', async () => {
  await page.goto(`${server.base}/device-classes`)
  await page.getByRole('button', { name: 'Create a device class' }).click()
  await page.getByLabel('Name').fill('gpu')
  await page.getByLabel('Match').fill('[10DE:2236], 41:00.0')
  await page.getByRole('button', { name: 'Create', exact: true }).click()
  await page.getByText('10de:2236, 0000:41:00.0').waitFor()
  await saveScreenshot(page, 'device-classes')

  await server.cli('vm', 'create', 'web')
  await until('the VM has a node', async () => (await server.list('vm'))[0].status.placement?.node)
  server.expectedErrors.push(/status of 4\d\d/)
  await page.goto(`${server.base}/p/default/vms/web/hardware`)
  await page.getByRole('button', { name: 'Edit host devices' }).click()
  await page.getByLabel('Host devices of class gpu').fill('1')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('too few free devices').first().waitFor()
  await saveScreenshot(page, 'host-devices')
  assert.equal((await server.list('vm'))[0].spec.devices, undefined)
})
