// Networks on bridges: the list, the form, a VM on one.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const cell = async (row, title) => {
  await page.locator(`tr[data-name="${row}"]`).waitFor()
  const titles = await page.getByRole('columnheader').allInnerTexts()
  return page
    .locator(`tr[data-name="${row}"] td`)
    .nth(titles.findIndex((item) => item.trim() === title))
}

async function createNetwork(name, bridge) {
  await page.getByRole('button', { name: 'Create a network' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel(/\bname\b/i).fill(name)
  await dialog.getByLabel('Kind').selectOption('bridge')
  await dialog.getByLabel('Bridge').fill(bridge)
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
}

test('a bridged network shows on how many nodes it is ready, and why not on the others', async () => {
  await page.goto(`${server.base}/p/default/networks`)
  await createNetwork('lan', 'br0')
  await (await cell('lan', 'Kind')).filter({ hasText: /^bridge$/ }).waitFor()
  await (await cell('lan', 'Subnet or bridge')).filter({ hasText: /^br0$/ }).waitFor()
  await (await cell('lan', 'Nodes ready')).filter({ hasText: /^2 of 2$/ }).waitFor()
  await (await cell('user', 'Nodes ready')).filter({ hasText: /^all$/ }).waitFor()
  await createNetwork('lab', 'br9')
  await (
    await cell('lab', 'Nodes ready')
  )
    .filter({ hasText: '0 of 2 · bridge "br9" does not exist on node "n1"' })
    .waitFor()
  assert.equal(
    await page.getByRole('list', { name: 'Problems and warnings' }).innerText(),
    'lab: bridge "br9" does not exist on node "n1"',
  )
})

test('an invalid bridge name is reported at its field', async () => {
  server.expectedErrors = [/400|422/]
  await createNetwork('odd', 'a/b')
  await page
    .getByRole('dialog')
    .getByText(/a bridge.s name has 1 to 15/i)
    .first()
    .waitFor()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click()
})

test('a VM is launched on a bridge, without ports, and shows MAC and address', async () => {
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByText('Empty', { exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill('web')
  await page.getByLabel('Ports').fill('8080:80')
  await page
    .getByRole('combobox', { name: 'Network', exact: true })
    .selectOption({ label: 'lan (bridge br0)' })
  await page.getByText('On bridge br0: the guest gets a LAN address by DHCP').waitFor()
  assert.ok(await page.getByLabel('Ports').isDisabled())
  assert.equal(await page.getByLabel('Ports').inputValue(), '')
  const command = await page.getByLabel('Summary').locator('code').innerText()
  assert.match(command, /--network lan/)
  assert.doesNotMatch(command, /--port/)
  await page.getByRole('button', { name: 'Launch web' }).click()
  await page.waitForURL('**/vms/web')
  await page.getByRole('button', { name: /^Copy 52:[0-9a-f:]{14}$/ }).waitFor()
  await page
    .getByText(/^192\.0\.2\.\d+$/)
    .first()
    .waitFor()
  await page.goto(`${server.base}/p/default/networks`)
  await (await cell('lan', 'NICs')).filter({ hasText: /^1$/ }).waitFor()
})

test('the list shows an unknown address as the CLI does', async () => {
  // Simulated guests have an agent, so remove it from the response.
  const vms = '**/v1/projects/default/vms?*'
  await page.route(vms, async (route) => {
    const list = await (await route.fetch()).json()
    for (const { status } of list.items) if (status.runtime) delete status.runtime.agent
    await route.fulfill({ json: list })
  })
  await page.goto(`${server.base}/p/default/vms`)
  await (await cell('web', 'Address')).filter({ hasText: 'unknown (no guest agent)' }).waitFor()
  await page.unroute(vms)
})
