// A plan is created in the wizard, and its VMs are copied, tested, cut over and rolled back.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { fill, navigate, rowAction, saveScreenshot, TestServer } from '../support/server.mjs'
import { startSimulator } from '../support/vsphere.mjs'

const DISK = 16 << 20

let server, page, simulator
before(async () => {
  simulator = await startSimulator(1)
  for (const name of ['Shop%20DB', '%3Cb%3Eweb']) {
    const [id] = simulator.control(`vm?name=${name}&disk=${DISK}`).split('\n')
    simulator.control(`write?vm=${id}&offset=0`, Buffer.alloc(DISK / 2, 1))
  }
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  const { url, fingerprint } = simulator
  const spec = { kind: 'vsphere', url, fingerprint, user: 'admin', password: 'secret' }
  await server.api(page, 'POST', '/v1/hypervisors', { meta: { name: 'vc1' }, spec })
  await server.cli('network', 'create', 'lan')
})
afterEach(() => server.checkConsoleErrors())
after(async () => {
  await server?.end()
  simulator?.stop()
})

const button = (name, scope = page) => scope.getByRole('button', { name, exact: true })
const dialog = () => page.getByRole('dialog')
const row = (name) => page.locator(`table[aria-label=VMs] tr[data-name="${name}"]`)
const hasState = (name, state) => row(name).locator(`[data-state=${state}]`).first().waitFor()

test('the wizard shows a refusal at its field, and the check finds an unmapped network', async () => {
  await navigate(page, 'Import')
  await page.getByRole('link', { name: 'Create a plan' }).click()
  await fill(page, { Name: 'wave' })
  await page.getByLabel('Shop DB').check()
  await page.getByLabel('<b>web').check()
  await fill(page.getByRole('group', { name: 'VM 1' }), { 'Name of the copy': 'db' })
  await fill(page.getByRole('group', { name: 'VM 2' }), { 'Name of the copy': 'web', Order: 'x' })
  await saveScreenshot(page, 'import-wizard-select')
  await button('Next').click()
  await button('Next').click()
  await fill(page, { Bandwidth: '2MiB' })
  await saveScreenshot(page, 'import-wizard-options')
  await button('Save and check').click()
  await page.getByText('"x" is not a whole number').waitFor()
  await fill(page.getByRole('group', { name: 'VM 2' }), { Order: '1' })
  for (const name of ['Next', 'Next', 'Save and check']) await button(name).click()
  await dialog().getByText('"VM Network" is not mapped').first().waitFor()
  assert.ok(await button('Start copying').isDisabled())
  await saveScreenshot(page, 'import-check')

  await button('Cancel').click()
  await page.getByRole('link', { name: 'Edit' }).click()
  await button('Next').click()
  await fill(page, { 'Network for “VM Network”': 'lan' })
  await saveScreenshot(page, 'import-wizard-map')
  for (const name of ['Next', 'Save and check']) await button(name).click()
  await button('Start copying').click()
})

test('the plan shows progress, the expected downtime and the screen of a test', async () => {
  await page.getByRole('progressbar').first().waitFor()
  await saveScreenshot(page, 'import-plan-copying')
  for (const name of ['db', 'web']) await hasState(name, 'ready')
  await row('db').getByText('expected').waitFor()
  await row('db').getByRole('link', { name: 'db' }).click()
  await page.getByText('you can only edit or delete it').waitFor()
  await page.getByRole('link', { name: 'wave', exact: true }).click()

  await rowAction(page, 'db', 'Test')
  await button('Test', dialog()).click()
  await row('db').getByText('up in').waitFor()
  await button('Screen').click()
  const screen = dialog().getByRole('img')
  assert.ok(await screen.evaluate((image) => image.decode().then(() => image.naturalWidth > 0)))
  await saveScreenshot(page, 'import-plan-screen')
  await button('Close', dialog()).click()
})

test('all VMs are cut over, and one is rolled back', async () => {
  await button('Cut over').click()
  await page.getByLabel('Begin at').pressSequentially('1231')
  await button('Cut over', dialog()).click()
  await dialog().getByText('Enter both a date and a time').waitFor()
  await saveScreenshot(page, 'import-plan-cutover')
  await button('Cancel').click()
  await button('Cut over').click()
  await button('Cut over', dialog()).click()
  for (const name of ['db', 'web']) await hasState(name, 'completed')
  await rowAction(page, 'web', 'Roll back')
  await page.getByLabel('without a shutdown').check()
  await button('Roll back', dialog()).click()
  await hasState('web', 'rolled_back')
  const states = (await server.list('vm')).map(({ meta, status }) => [meta.name, status.state])
  assert.deepEqual(Object.fromEntries(states), { db: 'running', web: 'stopped' })
  await saveScreenshot(page, 'import-plan')
  await page.setViewportSize({ width: 390, height: 800 })
  await saveScreenshot(page, 'import-plan-phone')
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
})
