// The HA timeout, and the suspension of HA.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditVariants } from '../support/audit.mjs'
import { saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage({ bypassCSP: true })
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('the timeout is changed, and HA is suspended and resumed', async () => {
  const dialog = page.getByRole('dialog')
  const submit = async (name) => {
    await dialog.getByRole('button', { name, exact: true }).click()
    await dialog.waitFor({ state: 'detached' })
  }
  const status = () => server.api(page, 'GET', '/v1/cluster/ha')
  await page.goto(`${server.base}/high-availability`)

  await page.getByRole('button', { name: 'Change the timeout …' }).click()
  await dialog.getByLabel('Timeout').fill('30s')
  await submit('Save')
  assert.equal((await status()).timeout_seconds, 30)

  await page.getByRole('button', { name: 'Suspend …' }).click()
  await submit('Suspend')
  await page.getByText('suspended until').waitFor()
  await saveScreenshot(page, 'ha-suspended')
  assert.deepEqual(await auditVariants(page, 'ha'), [])

  await page.getByRole('button', { name: 'Resume …' }).click()
  await submit('Resume')
  assert.deepEqual((await status()).suspensions, [])
})

test('evacuation is turned off and on', async () => {
  const isOn = async () =>
    (await server.api(page, 'GET', '/v1/cluster/settings')).evacuate_impaired_nodes
  await page.goto(`${server.base}/high-availability`)

  for (const [verb, expected] of [
    ['Turn off', false],
    ['Turn on', true],
  ]) {
    await page.getByRole('button', { name: `${verb} …` }).click()
    await page.getByRole('dialog').getByRole('button', { name: verb, exact: true }).click()
    await page.getByRole('dialog').waitFor({ state: 'detached' })
    assert.equal(await isOn(), expected)
  }
})
