// A node gets a simulated IPMI BMC, and is powered off and on through it.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer } from '../support/server.mjs'

let server, page, simulator, directory, port
before(async () => {
  const socket = createSocket('udp4').bind(0, '127.0.0.1')
  await once(socket, 'listening')
  port = socket.address().port
  await once(socket.close(), 'close')
  directory = mkdtempSync(join(tmpdir(), 'bmc-'))
  simulator = spawn('../setup/ipmi-simulator', [directory, String(port)], { stdio: 'ignore' })
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
})
afterEach(() => server.checkConsoleErrors())
after(async () => {
  await server?.end()
  simulator?.kill()
  rmSync(directory, { recursive: true })
})

const click = (name) => page.getByRole('button', { name, exact: true }).click()
const detail = (name) => page.locator(`dt:text-is("${name}") + dd`)

test('a BMC is set, powers its node off and on, and is removed', async () => {
  const node = (await server.list('node')).find(({ status }) => status.report.simulated).meta.name
  await page.goto(`${server.base}/nodes/${node}/power`)
  await click('Set a BMC')
  await page.getByLabel('URL', { exact: true }).fill(`ipmi://127.0.0.1:${port}`)
  await page.getByLabel('User', { exact: true }).fill('fencer')
  await page.getByLabel('Password', { exact: true }).fill('wrong')
  await page.getByLabel('Cipher suite').selectOption('3')
  await page.getByLabel('Power fencing').check()
  await saveScreenshot(page, 'bmc-form')
  await click('Save')
  await page.getByText('the BMC refused the user name or the password').waitFor()
  await saveScreenshot(page, 'bmc-error')

  await click('Change …')
  await page.getByLabel('Password', { exact: true }).fill('sesame')
  await click('Save')
  await detail('Power state').getByText('on', { exact: true }).waitFor()
  await detail('Power fencing').getByText('After 2').waitFor()
  await click('Power off …')
  await click('Power off')
  await detail('Power state').getByText('off', { exact: true }).waitFor()
  await saveScreenshot(page, 'node-power')
  await click('Power on')
  await detail('Power state').getByText('on', { exact: true }).waitFor()
  assert.equal(readFileSync(join(directory, 'requests'), 'utf8'), '0\n1\n')

  await click('Remove …')
  await click('Remove')
  await page.getByRole('button', { name: 'Set a BMC' }).waitFor()
})
