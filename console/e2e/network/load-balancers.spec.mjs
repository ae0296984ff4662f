// Load balancers: the form, target health and the deny list.
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('a load balancer is created from the form, and says that it has no target', async () => {
  await page.goto(`${server.base}/p/default/load-balancers`)
  await page.getByRole('button', { name: 'Create a load balancer' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name', { exact: true }).fill('shop')
  await dialog.getByLabel('Target labels').fill('tier=web')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await page.getByRole('link', { name: 'shop' }).click()
  await page.getByText(/backend "default" has no healthy target/i).waitFor()
})

test('the page follows the health of a target, and shows the live traffic', async () => {
  await server.image(page)
  await server.cli('launch', 'tiny', 'web', '--no-ssh-key', '--label', 'tier=web')
  const target = page.locator('tr[data-name="default/web"]')
  await target.getByText(/^healthy$/i).waitFor()
  await page.getByText('0 open connections').waitFor()
  await server.cli('stop', 'web')
  await target.getByText('the VM is stopped').waitFor()
})

test('TLS to targets needs a name to verify, which is reported at its field', async () => {
  server.expectedErrors = [/422/]
  const form = await server.newPage()
  await form.goto(`${server.base}/p/default/load-balancers`)
  await form.getByRole('button', { name: 'Create a load balancer' }).first().click()
  const dialog = form.getByRole('dialog')
  await dialog.getByLabel('Name', { exact: true }).fill('secure')
  await dialog.getByLabel('Listen port').fill('8081')
  await dialog.getByLabel('Target labels').fill('tier=secure')
  await dialog.getByLabel('TLS to targets').selectOption('verify')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await dialog
    .getByText(/needs their server name/i)
    .first()
    .waitFor()
  await dialog.getByLabel('Server name').fill('shop.test')
  await saveScreenshot(form, 'load-balancer-form')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await form.getByRole('link', { name: 'secure' }).waitFor()
})

test('a source is blocked and unblocked, and an invalid one is reported at its field', async () => {
  server.expectedErrors = [/422/]
  await page.getByRole('button', { name: 'Block a source' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Address or prefix').fill('192.0.2.0/99')
  await dialog.getByRole('button', { name: 'Block', exact: true }).click()
  await dialog
    .getByText(/write an address or a prefix/i)
    .first()
    .waitFor()
  await dialog.getByLabel('Address or prefix').fill('192.0.2.0/24')
  await dialog.getByRole('button', { name: 'Block', exact: true }).click()
  await page
    .locator('tr[data-name="deny_list/192.0.2.0/24"]')
    .getByRole('button', { name: 'Remove' })
    .click()
  await page.getByText('No source is blocked.').waitFor()
})
