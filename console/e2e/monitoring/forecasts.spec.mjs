// Forecasts, capacity planning, models and the rebalancer's settings.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ settings: '[metrics]\ninterval = 1\n' })
  page = await server.newPage()
  await server.image(page)
  await server.cli('launch', 'tiny', 'web', '--no-ssh-key', '--cpus', '2', '--memory', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const main = () => page.getByRole('main')

test('a past forecast is drawn with the actual values', async () => {
  const query = new URLSearchParams({ query: 'vector(time() % 30)', horizon: '1m' })
  await page.goto(`${server.base}/p/default/forecasts?${query}`)
  await main()
    .getByRole('img', {
      name: /^The forecast from 1m ago, and what then happened: Measured .*; Forecast /,
    })
    .locator('canvas')
    .waitFor()
  await main()
    .getByText(/of the values were in the 90 % interval/)
    .waitFor()
  await saveScreenshot(page, 'forecasts')
})

test('capacity planning lists the cluster’s memory', async () => {
  await until('the leader has published it', async () =>
    (await server.api(page, 'GET', '/v1/cluster/capacity-plan')).items.some(
      ({ name }) => name === 'cluster memory',
    ),
  )
  await page.goto(`${server.base}/capacity`)
  await main()
    .locator('tr[data-name="cluster memory"]')
    .getByText('needs 12 hours of history')
    .waitFor()
})

test('training a model shows its new version', async () => {
  await page.goto(`${server.base}/models`)
  await main().getByRole('button', { name: 'Train load' }).click()
  await main().getByText('mean absolute error of CPU use up to a day ahead').waitFor()
  await saveScreenshot(page, 'models')
})

test('the rebalancer gets a budget', async () => {
  await page.goto(`${server.base}/placement`)
  await main().getByRole('button', { name: 'Configure' }).click()
  await page.getByLabel('Moves').fill('3')
  await page.getByRole('button', { name: 'Save' }).click()
  await main()
    .getByText(/3 of 3 moves per 1 h left/)
    .waitFor()
  assert.equal((await server.api(page, 'GET', '/v1/cluster/rebalancer')).settings.moves, 3)
})

test('an anomaly is drawn with its range and causes', async () => {
  // The detector needs minutes of history, so the list is scripted.
  const anomaly = {
    id: 'a',
    subject: { kind: 'vm', project: 'default', name: 'web', uid: '' },
    metric: 'cpu',
    unit: 'ratio',
    query: 'vector(0.1 + time() % 300 / 600)',
    started: new Date(Date.now() - 60_000).toISOString(),
    value: 0.5,
    lower: 0.1,
    upper: 0.3,
    alerts: true,
    summary: 'CPU use of web rose',
    causes: [{ text: 'web began receiving 9 MiB/s from the network', score: 0.9 }],
  }
  await page.route('**/v1/anomalies', (route) => route.fulfill({ json: { items: [anomaly] } }))
  await page.goto(`${server.base}/p/default/anomalies`)
  await main()
    .getByRole('img', { name: /^CPU use of web, and the range expected/ })
    .locator('canvas')
    .waitFor()
  await main().getByRole('listitem').filter({ hasText: 'web began receiving 9 MiB/s' }).waitFor()
  await saveScreenshot(page, 'anomalies')
})
