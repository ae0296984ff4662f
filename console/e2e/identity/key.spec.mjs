// The data key and the cluster CA on the settings page.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditVariants } from '../support/audit.mjs'
import { TestServer } from '../support/server.mjs'

let server, page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage({ bypassCSP: true })
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('a rotation asks for confirmation, signs out and changes the key', async () => {
  server.expectedErrors = [/status of 401/]
  const { id } = await server.api(page, 'GET', '/v1/cluster/key')
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByText(id).waitFor()
  assert.deepEqual(await auditVariants(page, 'key'), [])
  await page.getByRole('button', { name: 'Rotate …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Rotate' }).click()
  await page.getByText('Your session has ended.').waitFor()
  assert.notEqual((await server.api(await server.newPage(), 'GET', '/v1/cluster/key')).id, id)
})

test('the cluster CA is replaced after a confirmation', async () => {
  server.expectedErrors = [/status of 401/]
  page = await server.newPage()
  const { fingerprint } = await server.api(page, 'GET', '/v1/cluster/ca')
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByText(fingerprint).waitFor()
  await page.getByRole('button', { name: 'Replace the CA …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Replace' }).click()
  await page.getByText('Your session has ended.').waitFor()
  const replaced = await server.api(await server.newPage(), 'GET', '/v1/cluster/ca')
  assert.notEqual(replaced.fingerprint, fingerprint)
})
