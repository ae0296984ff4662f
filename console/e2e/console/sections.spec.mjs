// One short test for each section of the sidebar that no other file of `make test` covers. They share a server to save time.
import assert from 'node:assert/strict'
import path from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { fill, navigate, rowAction, TestServer, until } from '../support/server.mjs'

/** The sections that other files of `make test` cover. */
const COVERED_ELSEWHERE = [
  'VMs',
  'Images and templates',
  'Import',
  'Volumes',
  'Networks',
  'Nodes',
  'Projects and quotas',
]
const covered = [...COVERED_ELSEWHERE]

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1, settings: '[metrics]\ninterval = 1\n' })
  page = await server.newPage()
  await server.image(page)
  await server.cli('launch', 'tiny', 'web', '--no-ssh-key', '--disk', '2GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const main = () => page.getByRole('main')
const dialog = () => page.getByRole('dialog')
const row = (name) => page.locator(`tr[data-name="${name}"]`)
const click = (name, within = main()) =>
  within.getByRole('button', { name, exact: true }).first().click()
const specOf = async (url) => (await server.api(page, 'GET', url)).spec

/** Declares a test that starts on a section's tab, or on its first page. */
function sectionTest([section, tab], title, body) {
  covered.push(section)
  test(`${section}: ${title}`, async () => {
    // A failed test may have left a dialog open.
    await page.goto(`${server.base}/p/default`)
    await navigate(page, section, tab)
    await body()
  })
}

/** Opens a dialog with a button or a row's action, sets its fields by label, and submits it. */
async function submit(opener, fields, verb = 'Create') {
  await (Array.isArray(opener) ? rowAction(page, ...opener) : click(opener))
  await fill(dialog(), fields)
  await click(verb, dialog())
  await dialog().waitFor({ state: 'detached' })
}

sectionTest(['Overview'], 'the allocated CPUs are shown', async () => {
  await main()
    .getByText(/^[\d.]+ allocated \/ 64 allocatable \/ 16 physical$/)
    .waitFor()
})

sectionTest(['Inventory'], 'a VM is listed with its node and its project', async () => {
  for (const name of ['n1', 'default'])
    await main().locator('tr[data-name=web]').getByRole('cell', { name, exact: true }).waitFor()
})

sectionTest(['Auto-scaling'], 'a group starts a member from a template', async () => {
  await navigate(page, 'Images and templates', 'Templates')
  await submit('Create a template', { Name: 'app', Image: 'tiny', Memory: '256MiB' })
  await navigate(page, 'Auto-scaling')
  await click('Create a scaling group')
  await dialog().getByLabel('Name', { exact: true }).fill('workers')
  await dialog().getByText('Timing, vertical scaling').click()
  await dialog().getByLabel('Health check').selectOption('running')
  await dialog().getByLabel('Evaluate every').fill('1s')
  await click('Create', dialog())
  await row('workers').getByText('1 of 1').waitFor()
})

sectionTest(['Groups and profiles'], 'a placement group is created', async () => {
  await submit('Create a placement group', { Name: 'together', Policy: 'affinity' })
  await row('together').waitFor()
  assert.equal((await specOf('/v1/projects/default/groups/together')).policy, 'affinity')
})

sectionTest(['Pools and tiering'], 'a pool is created, and its tier is removed', async () => {
  await submit('Create a pool', { Name: 'fast', Tier: 'hot' })
  await row('fast').filter({ hasText: 'hot' }).waitFor()
  await submit(['fast', 'Edit'], { Tier: '' }, 'Save')
  await row('fast').filter({ hasNotText: 'hot' }).waitFor()
})

sectionTest(['Backups', 'Repositories'], 'a VM is backed up to a new repository', async () => {
  await submit('Create a repository', { Name: 'vault', Path: path.join(server.data, 'vault') })
  await row('vault').getByText('ready').waitFor()
  await page.goto(`${server.base}/p/default/vms/web/backups`)
  await submit('Create a backup', { Repository: 'vault', Name: 'monday' }, 'Back up')
  await row('monday').getByText('ready').waitFor()
})

sectionTest(['Disaster recovery'], 'a plan shows the age of its backups', async () => {
  await server.cli('dr', 'create', 'site', '--repository', 'vault', '--vm', 'web')
  await main().getByRole('region', { name: 'site' }).getByText('The oldest data is').waitFor()
})

sectionTest(['Load balancers'], 'a new load balancer says that it has no target', async () => {
  await submit('Create a load balancer', { Name: 'shop', 'Target labels': 'tier=shop' })
  await main().getByRole('link', { name: 'shop' }).click()
  await main()
    .getByText(/backend "default" has no healthy target/i)
    .waitFor()
})

sectionTest(['Dashboards', 'Query explorer'], 'a query becomes a saved panel', async () => {
  const query = 'novacron_vm_memory_bytes'
  await until(
    'the metric has a sample',
    async () =>
      (await server.api(page, 'GET', `/api/v1/query?query=${query}`)).data.result.length > 0,
  )
  await main().getByLabel('PromQL query').fill(query)
  await main().getByLabel('PromQL query').press('Enter')
  await main()
    .getByRole('cell', { name: /vm=web/ })
    .waitFor()
  await submit('Add to a dashboard', { Dashboard: 'mine', Title: 'Memory' }, 'Add')
  await page.waitForURL('**/saved-dashboards/mine')
  await main()
    .getByRole('img', { name: /^Memory: / })
    .locator('canvas')
    .waitFor()
})

sectionTest(['Alerts', 'Alert rules'], 'a rule is created, and its label is replaced', async () => {
  await submit('Create a rule', {
    Name: 'large',
    Query: 'novacron_vm_cpus > 8',
    'Fires after': '1h30m',
    'Labels to add': 'team=db',
  })
  // The table renders only the rows in view, and the built-in rules fill it.
  await main().getByRole('searchbox').fill('large')
  await submit(['large', 'Edit'], { 'Labels to add': 'site=a' }, 'Save')
  const spec = await specOf('/v1/projects/default/alert-rules/large')
  assert.equal(spec.for, 5400)
  assert.deepEqual(spec.labels, { site: 'a' })
})

sectionTest(['Forecasts', 'Capacity planning'], 'the cluster’s memory is listed', async () => {
  // The section opens on a forecast, which the server refuses without history.
  server.expectedErrors.push(/status of 422/)
  await until('the leader has published the plan', async () =>
    (await server.api(page, 'GET', '/v1/cluster/capacity-plan')).items.some(
      ({ name }) => name === 'cluster memory',
    ),
  )
  await page.reload()
  await row('cluster memory').getByText('needs 12 hours of history').waitFor()
})

sectionTest(['Activity', 'Audit log'], 'the creation of a VM is found', async () => {
  await main().getByLabel('Object').fill('vm/web')
  await click('Find')
  await page.waitForURL(/object=vm%2Fweb/)
  await main().locator('[data-audit="vm.create"]').first().waitFor()
})

sectionTest(['Users and access'], 'a service account is created', async () => {
  await submit('Create a user', { Name: 'deploy', Type: 'service' })
  await row('deploy').waitFor()
  assert.equal((await specOf('/v1/users/deploy')).kind, 'service')
})

sectionTest(['Settings'], 'the data key is shown, and the theme is changed', async () => {
  const { id } = await server.api(page, 'GET', '/v1/cluster/key')
  await main().getByText(id).waitFor()
  await main().getByRole('combobox', { name: 'Theme' }).selectOption('dark')
  await page.locator('html[data-theme=dark]').waitFor()
})

test('every section of the sidebar has a test', async () => {
  const links = await page
    .getByRole('navigation', { name: 'Main' })
    .getByRole('link')
    .allInnerTexts()
  assert.deepEqual(links.map((text) => text.trim()).sort(), covered.toSorted())
})
