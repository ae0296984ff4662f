// Project usage on its page and as CSV.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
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

const row = (name) => page.getByRole('row', { name }).first()

test('usage is shown for one project or all, and the URL keeps the choice', async () => {
  await server.cli('project', 'create', 'team')
  for (const project of ['default', 'team'])
    await server.cli('volume', 'create', 'data', '--size', '100GiB', '--project', project)
  await until(
    'usage is metered',
    async () =>
      (await server.api(page, 'GET', '/v1/projects/team/usage')).total.storage_gib_hours > 0.01,
  )
  await navigate(page, 'Projects and quotas', 'Usage')
  await row(/^\d{4}-\d\d-\d\d default/).waitFor()
  assert.equal(await row(/team/).count(), 0)
  assert.ok(
    Number(
      await row(/^Total/)
        .getByRole('cell')
        .last()
        .textContent(),
    ) > 0,
  )
  await page.getByLabel('Scope', { exact: true }).selectOption('all')
  await page.getByLabel('Interval', { exact: true }).selectOption('hour')
  await page.getByLabel('From').fill('2020-01-01')
  await page.waitForURL(/of=all&by=hour&since=2020-01-01$/)
  await page.reload()
  await row(/:00 team/).waitFor()
  await row(/^Total from 2020-01-01/).waitFor()
  assert.deepEqual(await auditVariants(page, 'usage'), [])
})

test('the file has what the page shows', async () => {
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Download CSV' }).click(),
  ])
  assert.match(
    await readFile(await download.path(), 'utf8'),
    /^start,organization,project,.*Z,default,team,/s,
  )
})

test('a period without usage is reported as empty', async () => {
  await page.getByLabel('To', { exact: true }).fill('2020-01-01')
  await page.getByText('No usage in this period').waitFor()
})
