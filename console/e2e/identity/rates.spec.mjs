// Request rate quotas, and a page that exceeds one.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditVariants } from '../support/audit.mjs'
import { navigate, until, TestServer } from '../support/server.mjs'

let server, page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage({ bypassCSP: true })
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('requests, users and grants are limited by the form', async () => {
  await server.cli('user', 'create', 'ana')
  await navigate(page, 'Projects and quotas')
  await page.getByRole('button', { name: 'Set a quota' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('For').selectOption('system')
  for (const label of ['users', 'grants', 'requests per second'])
    await dialog.getByLabel(label).fill('50')
  await dialog.getByRole('button', { name: 'Set', exact: true }).click()
  for (const text of ['users 1 of 50', 'grants 0 of 50', '50 requests per second'])
    await page.getByText(text).waitFor()
  assert.deepEqual(await auditVariants(page, 'quotas'), [])
})

test('a rate-limited page retries automatically', async () => {
  server.expectedErrors = [/status of 429/]
  await server.api(page, 'POST', '/v1/quotas', {
    meta: { name: 'project.default' },
    spec: { requests: 1 },
  })
  // Repeat the page's first request until the server refuses it.
  const exhaust = async (route) => {
    let response
    await until(
      'the rate is used up',
      async () => (response = await route.fetch()).status() === 429,
    )
    await route.fulfill({ response })
  }
  await page.route(/\/v1\/projects\/default\/networks/, exhaust, { times: 1 })
  await Promise.all([
    page.waitForResponse((response) => response.status() === 429),
    page.getByRole('link', { name: 'Networks' }).click(),
  ])
  await page.locator('tr[data-name]').first().waitFor()
})
