// What projects have used, on its page and as a file.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { after, afterEach, before, test } from 'node:test'
import { auditLooks } from '../support/audit.mjs'
import { navigate, until, World } from '../support/world.mjs'

let world, page
before(async () => {
  world = await World.start({ hosts: 1 })
  page = await world.visitor({ bypassCSP: true })
})
after(() => world?.end())
afterEach(() => world.checkComplaints())

const row = (name) => page.getByRole('row', { name }).first()

test('a project is shown alone or among all, and the address keeps the choice', async () => {
  await world.cli('project', 'create', 'team')
  for (const project of ['default', 'team']) await world.cli('volume', 'create', 'data', '--size', '100GiB', '--project', project)
  await until('the meters have looked', async () => (await world.api(page, 'GET', '/v1/projects/team/usage')).total.storage_gib_hours > 0.01)
  await navigate(page, 'Projects and quotas', 'Usage')
  await row(/^\d{4}-\d\d-\d\d default/).waitFor()
  assert.equal(await row(/team/).count(), 0)
  assert.ok(Number(await row(/^Total/).getByRole('cell').last().textContent()) > 0)
  await page.getByLabel('Scope', { exact: true }).selectOption('all')
  await page.getByLabel('Interval', { exact: true }).selectOption('hour')
  await page.getByLabel('From').fill('2020-01-01')
  await page.waitForURL(/of=all&by=hour&since=2020-01-01$/)
  await page.reload()
  await row(/:00 team/).waitFor()
  await row(/^Total from 2020-01-01/).waitFor()
  assert.deepEqual(await auditLooks(page, 'usage'), [])
})

test('the file has what the page shows', async () => {
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'Download CSV' }).click()])
  assert.match(await readFile(await download.path(), 'utf8'), /^start,organization,project,.*Z,default,team,/s)
})

test('a time without use says so', async () => {
  await page.getByLabel('To', { exact: true }).fill('2020-01-01')
  await page.getByText('No usage in this period').waitFor()
})
