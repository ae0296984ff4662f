// The launch page with a test catalogue: from an entry to a running VM, and failed imports.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { TestServer } from '../support/server.mjs'

const CATALOGUE = `format = 1
[[image]]
name = "tiny/1"
os = "Tiny 1"
url = "http://127.0.0.1:9/tiny.qcow2"
sha256 = "${'0'.repeat(64)}"
[[image]]
name = "gone/missing"
url = "http://127.0.0.1:9/gone.qcow2"
sha256 = "${'0'.repeat(64)}"
`

let server, page
before(async () => {
  server = await TestServer.start({ catalogue: CATALOGUE })
  page = await server.newPage()
})
afterEach(() => server.checkConsoleErrors())
after(() => server?.end())

const vm = (name) => server.api(page, 'GET', `/v1/projects/default/vms/${name}`)

test('a VM is launched from the catalogue by keyboard, and its image is imported', async () => {
  await page.goto(`${server.base}/p/default/launch`)
  const card = page.getByRole('radio', { name: /^tiny\/1/ })
  await card.focus()
  await page.keyboard.press('Space')
  await page.getByLabel(/\bname\b/i).fill('web')
  await page.getByText('novacron launch tiny/1 web').waitFor()
  // The choice survives a reload.
  await page.reload()
  assert.ok(await page.getByRole('radio', { name: /^tiny\/1/ }).isChecked())
  await page.getByText(/^Advanced: node, pool/).click()
  await page.getByLabel('Firmware').selectOption('uefi')
  await page.getByLabel('OS preset').selectOption('windows')
  await page.getByLabel('TPM 2.0').check()
  const command = (await page.getByLabel('Summary').locator('code').innerText()).replace(
    /\s+/g,
    ' ',
  )
  await page.getByRole('button', { name: 'Launch web', disabled: false }).focus()
  await page.keyboard.press('Enter')
  await page.waitForURL('**/vms/web')
  await page.getByRole('main').locator('[data-state=running]').first().waitFor()
  const { spec } = await vm('web')
  assert.deepEqual(
    [spec.image, spec.preset, spec.firmware, spec.tpm],
    ['tiny-1', 'windows', 'uefi', true],
  )
  // The CLI command next to the form creates the same VM.
  await server.cli(...command.replace('tiny/1 web', 'tiny/1 by-line').split(' ').slice(1))
  const named = JSON.stringify((await vm('by-line')).spec).replaceAll('by-line', 'web')
  assert.deepEqual(JSON.parse(named), spec)
})

test('the page can be used while the catalogue is being read', async () => {
  let release
  const held = new Promise((resolve) => (release = resolve))
  await page.route('**/v1/catalogue', async (route) => {
    await held
    await route.continue()
  })
  await page.goto(`${server.base}/p/default/launch`)
  await page
    .getByRole('group', { name: 'Image' })
    .getByRole('status', { name: 'Loading' })
    .waitFor()
  await page.getByText('Empty', { exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill('soon')
  release()
  await page.getByRole('radio', { name: /^gone\/missing/ }).waitFor()
  assert.equal(await page.getByLabel(/\bname\b/i).inputValue(), 'soon')
  assert.ok(await page.getByRole('radio', { name: /^Empty/ }).isChecked())
  await page.getByRole('button', { name: 'Start over' }).click()
  await page.unroute('**/v1/catalogue')
})

test('an imported catalogue entry is offered only as its image', async () => {
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByRole('radio', { name: /^tiny-1/ }).waitFor()
  assert.equal(await page.getByRole('radio', { name: /^tiny\/1/ }).count(), 0)
})

test('a VM whose image cannot be fetched waits and says why', async () => {
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByText('gone/missing', { exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill('waits')
  await page.getByRole('button', { name: 'Launch waits' }).click()
  await page.waitForURL('**/vms/waits')
  await page
    .getByRole('main')
    .getByText(/404 Not Found/)
    .first()
    .waitFor()
  assert.equal((await vm('waits')).status.state, 'pending')
})

test('an image is imported from the catalogue', async () => {
  await server.cli('delete', 'web', 'by-line', '--force', '--yes')
  await server.cli('image', 'delete', 'tiny-1', '--yes')
  await page.goto(`${server.base}/p/default/images`)
  await page.getByRole('button', { name: 'Import from the catalogue' }).click()
  await page.getByRole('dialog').getByLabel('Image').selectOption('tiny/1')
  await page.getByRole('dialog').getByRole('button', { name: 'Import' }).click()
  await page.locator('tr[data-name="tiny-1"] [data-state=ready]').waitFor()
  await page
    .locator('tr[data-name="tiny-1"]')
    .getByRole('img', { name: 'Matches the publisher’s checksum' })
    .waitFor()
})

test('the summary names the network that the VM gets', async () => {
  await server.cli('network', 'create', 'office')
  await server.cli('project', 'set', 'default', '--default-network', 'office')
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByText('Empty', { exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill('desk')
  await page.getByLabel('Summary').getByText('office', { exact: true }).waitFor()
  await page.getByRole('button', { name: 'Launch desk' }).click()
  await page.waitForURL('**/vms/desk')
  assert.equal((await vm('desk')).spec.nics[0].network, 'office')
})
