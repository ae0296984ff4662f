// A simulated vCenter server is added, and one of its VMs is adopted, migrated and released.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { navigate, saveScreenshot, TestServer, until } from '../support/server.mjs'
import { startSimulator } from '../support/vsphere.mjs'

let server, page, simulator
before(async () => {
  simulator = await startSimulator(6)
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
})
afterEach(() => server.checkConsoleErrors())
after(async () => {
  await server?.end()
  simulator?.stop()
})

test('a hypervisor is added, and a VM is adopted, migrated and released', async () => {
  await navigate(page, 'Nodes', 'Hypervisors')
  await page.getByRole('button', { name: 'Add a hypervisor' }).click()
  for (const [label, value] of Object.entries({
    Name: 'vc1',
    URL: simulator.url,
    User: 'admin',
    Password: 'secret',
    'Certificate fingerprint': simulator.fingerprint,
  }))
    await page.getByLabel(label, { exact: true }).fill(value)
  await saveScreenshot(page, 'hypervisor-add')
  await page.getByRole('button', { name: 'Add', exact: true }).click()
  await page.getByText('VMware vCenter Server').waitFor()
  await saveScreenshot(page, 'hypervisors')

  await page.getByRole('link', { name: 'vc1' }).click()
  const menu = page.getByRole('button', { name: 'More for DC0_C0_RP0_VM0' })
  await menu.click()
  await page.getByRole('menuitem', { name: 'Adopt' }).click()
  await page.getByRole('dialog').getByLabel('Name').fill('db')
  await page.getByRole('button', { name: 'Adopt', exact: true }).click()
  await page.getByRole('link', { name: 'default/db' }).waitFor()
  await saveScreenshot(page, 'discovered-vms')

  await page.getByRole('link', { name: 'default/db' }).click()
  await page.getByText('On hypervisor vc1').waitFor()
  await saveScreenshot(page, 'remote-vm')
  const nodeOf = async () => (await server.list('vm'))[0].status.placement.node
  const first = await nodeOf()
  await page.getByRole('button', { name: /^More/ }).click()
  await page.getByRole('menuitem', { name: 'Migrate' }).click()
  await page.getByRole('button', { name: 'Migrate', exact: true }).click()
  await until('the VM is on the other host', async () => (await nodeOf()) !== first)
  await page.goto(`${server.base}/nodes/${first}`)
  await page.getByRole('link', { name: 'vc1', exact: true }).waitFor()
  await saveScreenshot(page, 'remote-host')

  await page.getByRole('link', { name: 'vc1', exact: true }).click()
  await menu.click()
  await page.getByRole('menuitem', { name: 'Release' }).click()
  await page.getByRole('button', { name: 'Release', exact: true }).click()
  await page.getByRole('link', { name: 'default/db' }).waitFor({ state: 'detached' })
  assert.deepEqual(await server.list('vm'), [])
})
