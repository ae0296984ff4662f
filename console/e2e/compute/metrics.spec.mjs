// VM and node metrics in lists and charts.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start()
  page = await server.newPage()
  await server.image(page)
  for (const name of ['a', 'b', 'c'])
    await server.cli('launch', 'tiny', name, '--no-ssh-key', '--cpus', '2', '--memory', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const row = (name) => page.locator(`tr[data-name="${name}"]`)

test('the list shows the usage of running VMs and fetches it in one request', async () => {
  const requested = []
  page.on(
    'request',
    (request) =>
      request.url().includes('/figures') &&
      requested.push(new URL(request.url()).searchParams.get('names')),
  )
  await page.goto(`${server.base}/p/default/vms`)
  const sparkline = row('a').getByRole('img', {
    name: /^CPU in the last 15 minutes: at most \d+ %$/,
  })
  await sparkline.waitFor()
  assert.match(await row('a').innerText(), /\d %/)
  await row('a')
    .getByText(/^[\d.]+ \/ 1 GiB$/)
    .waitFor()
  assert.deepEqual([...new Set(requested)], ['a,b,c'])
  await saveScreenshot(page, 'metrics-list')
  await server.cli('stop', 'b', '--force', '--timeout', '0s')
  await until(
    'the stopped VM shows no metrics',
    async () => (await row('b').getByRole('img', { name: /^CPU/ }).count()) === 0,
  )
  // A VM with too few samples has no sparkline either, so the memory may follow later.
  await until(
    'the stopped VM shows no memory usage',
    async () => (await row('b').getByText(/ \/ /).count()) === 0,
  )
})

test('a VM’s page charts the last hour, with a text alternative', async () => {
  await page.goto(`${server.base}/p/default/vms/a`)
  for (const title of ['CPU', 'Memory', 'Disk', 'Network']) {
    const chart = page.getByRole('img', {
      name: new RegExp(`^${title} in the last hour: .*at most`),
    })
    await chart.locator('canvas').waitFor()
  }
  const cpuChart = page.getByRole('img', { name: /^CPU in the last hour/ })
  const first = await cpuChart.getAttribute('aria-label')
  await until(
    'the label follows the metrics',
    async () => (await cpuChart.getAttribute('aria-label')) !== first,
  )
  await saveScreenshot(page, 'metrics-vm')
})

test('a VM that never ran has no chart', async () => {
  await server.cli('vm', 'create', 'cold', '--cpus', '1', '--memory', '64MiB')
  await page.goto(`${server.base}/p/default/vms/cold`)
  await page.getByText('No metrics for the last hour.').waitFor()
})

test('nodes and the overview show what is in use', async () => {
  await page.goto(`${server.base}/nodes`)
  await row('n1').getByRole('img', { name: /^CPU/ }).waitFor()
  await row('n1')
    .getByText(/ \/ 64 GiB$/)
    .waitFor()
  await page.goto(`${server.base}/nodes/n1`)
  await page
    .getByRole('img', { name: /^Memory in the last hour/ })
    .locator('canvas')
    .waitFor()
  await page.goto(`${server.base}/p/default`)
  const meter = page.getByRole('meter', { name: 'CPU in use' })
  await meter.waitFor()
  assert.match(await meter.getAttribute('aria-valuetext'), /of 48 CPUs$/)
})

test('the overview shows allocated, allocatable and physical CPUs, and provisioned storage', async () => {
  await server.cli('volume', 'create', 'thin', '--size', '420GiB')
  await page.goto(`${server.base}/p/default`)
  await page.getByText(/^[\d.]+ allocated \/ 192 allocatable \/ 48 physical$/).waitFor()
  await page.getByText(/^4[2-9]\d(\.\d)? GiB provisioned \//).waitFor()
  await page.goto(`${server.base}/nodes`)
  await row('n1').getByText('16 physical').waitFor()
})
