// Encrypted volumes, the encrypted overlay, and immutable repositories.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditVariants } from '../support/audit.mjs'
import { navigate, rowAction, saveScreenshot, TestServer } from '../support/server.mjs'

let server, page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage({ bypassCSP: true })
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('an encrypted volume is created, and its key is rotated', async () => {
  await page.goto(`${server.base}/p/default/volumes`)
  await page.getByRole('button', { name: 'Create a volume' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('data')
  await dialog.getByLabel('Encryption').selectOption('true')
  await saveScreenshot(page, 'volume-encrypted')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  const row = page.locator('tr[data-name=data]')
  await row.filter({ hasText: /ready/i }).filter({ hasText: 'yes' }).waitFor()
  await rowAction(page, 'data', 'Rotate the key')
  await saveScreenshot(page, 'volume-key')
  await dialog.getByRole('button', { name: 'Rotate' }).click()
  await dialog.waitFor({ state: 'detached' })
  const { status } = await server.api(page, 'GET', '/v1/projects/default/volumes/data')
  assert.equal(typeof status.key_rotation, 'string')
})

test('the overlay is encrypted after a confirmation', async () => {
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByRole('button', { name: 'Encrypt …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Encrypt' }).click()
  await page.getByText('through WireGuard').waitFor()
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  assert.deepEqual(await auditVariants(page, 'overlay'), [])
  assert.equal((await server.api(page, 'GET', '/v1/cluster/settings')).encrypt_overlay, true)
})

test('an S3 repository is given a retention period', async () => {
  await navigate(page, 'Backups', 'Repositories')
  await page.getByRole('button', { name: 'Create a repository' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Kind').selectOption('s3')
  const fields = {
    Name: 'vault',
    URL: `${server.base}/vault`,
    'Access key ID': 'novacron',
    'Secret access key': 'secret',
    'Immutable for': '30d',
  }
  for (const [label, value] of Object.entries(fields))
    await dialog.getByLabel(label, { exact: true }).fill(value)
  await saveScreenshot(page, 'repository-immutable')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await dialog.waitFor({ state: 'detached' })
  const { spec } = await server.api(page, 'GET', '/v1/repositories/vault')
  assert.equal(spec.s3.immutable_for, 30 * 86400)
})
