// Pools of each kind, their tiers, and moving a volume between them.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.cli('volume', 'create', 'data', '--size', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('an RBD pool is created with a key that is never shown, and its tier is changed', async () => {
  await page.goto(`${server.base}/pools`)
  await page.getByRole('button', { name: 'Create a pool' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('ceph')
  await dialog.getByLabel('Kind').selectOption('rbd')
  await dialog.getByLabel('Ceph pool').fill('vms')
  await dialog.getByLabel('Monitors').fill('127.0.0.1:3300')
  await dialog.getByLabel('Cephx key').fill(`${'A'.repeat(38)}==`)
  await dialog.getByLabel('Tier').selectOption('warm')
  await saveScreenshot(page, 'pool-create')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await rowAction(page, 'ceph', 'Edit')
  await dialog.getByLabel('Tier').selectOption('cold')
  await dialog.getByLabel('Cost').fill('0.02')
  await dialog.getByRole('button', { name: 'Save' }).click()
  await page
    .locator('tr[data-name=ceph]')
    .filter({ hasText: 'cold' })
    .filter({ hasText: /ready/i })
    .waitFor()
  await saveScreenshot(page, 'pools')
  const overflow = await page
    .getByRole('table')
    .evaluate((table) => table.offsetWidth - table.parentElement.clientWidth)
  assert.ok(overflow <= 0, `the table is ${overflow} px too wide`)
  const { spec } = await server.api(page, 'GET', '/v1/pools/ceph')
  assert.deepEqual([spec.cost, spec.shared, spec.rbd.key], [0.02, true, { set: true }])
})

test('a volume is moved to another pool', async () => {
  await page.goto(`${server.base}/p/default/volumes`)
  await rowAction(page, 'data', 'Move')
  await page.getByRole('dialog').getByText('novacron volume move data --pool ceph').waitFor()
  await saveScreenshot(page, 'volume-move')
  await page.getByRole('dialog').getByRole('button', { name: 'Move', exact: true }).click()
  await page
    .locator('tr[data-name=data]')
    .getByRole('cell', { name: 'ceph', exact: true })
    .waitFor()
  assert.equal(
    (await server.api(page, 'GET', '/v1/projects/default/volumes/data')).spec.format,
    'raw',
  )
})

test('a SAN pool is created, shows its paths, and keeps its password in a change', async () => {
  await page.goto(`${server.base}/pools`)
  await page.getByRole('button', { name: 'Create a pool' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('array')
  await dialog.getByLabel('Kind').selectOption('san')
  await dialog.getByLabel('Target').fill('iqn.2026-01.com.example:vms')
  await dialog.getByLabel('Portals').fill('127.0.0.2, array')
  await dialog.getByLabel('CHAP user').fill('novacron')
  await dialog.getByLabel('CHAP password').fill('open-sesame-42')
  server.expectedErrors = [/400|422/]
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await dialog.getByText('each as IP or IP:PORT').waitFor()
  await dialog.getByLabel('Portals').fill('127.0.0.2, 127.0.0.3')
  await dialog.getByText('--iscsi 127.0.0.2,127.0.0.3').waitFor()
  await saveScreenshot(page, 'pool-san')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await rowAction(page, 'array', 'Edit')
  await dialog.getByLabel('Portals').fill('127.0.0.2, 127.0.0.4')
  await dialog.getByRole('button', { name: 'Save' }).click()
  await rowAction(page, 'array', 'Paths')
  await dialog.getByText('127.0.0.4').first().waitFor()
  await saveScreenshot(page, 'pool-paths')
  const { spec } = await server.api(page, 'GET', '/v1/pools/array')
  assert.deepEqual([spec.shared, spec.san.chap_password], [true, { set: true }])
})

test('a discovered LUN fills in the form of a SAN pool', async () => {
  const target = 'iqn.2026-01.com.example:a0'
  const portals = ['127.0.0.2:3260', '127.0.0.3:3260/iqn.2026-01.com.example:b0']
  const luns = [1, 2].map((lun) => ({
    wwid: `naa.600${lun}`,
    size_bytes: 2 ** 33,
    portals,
    target,
    lun,
  }))
  const warning = 'portal 127.0.0.4:3260 offers no target to this node'
  let sent
  await page.route('**/v1/san/discover', (route) => {
    sent = route.request().postDataJSON()
    return route.fulfill({ json: { luns, warnings: [warning] } })
  })

  await page.goto(`${server.base}/pools`)
  await page.getByRole('button', { name: 'Create a pool' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Name').fill('picked')
  await dialog.getByLabel('Kind').selectOption('san')
  await dialog.getByLabel('Portals').fill('127.0.0.2, 127.0.0.3, 127.0.0.4')
  await dialog.getByRole('button', { name: 'Discover LUNs' }).click()
  await dialog.getByText(warning).waitFor()
  assert.deepEqual(sent, { portals: ['127.0.0.2', '127.0.0.3', '127.0.0.4'] })

  await dialog.getByRole('radio', { name: 'LUN 2 of' }).check()
  await saveScreenshot(page, 'pool-discover')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await page.locator('tr[data-name=picked]').waitFor()
  const { spec } = await server.api(page, 'GET', '/v1/pools/picked')
  assert.deepEqual([spec.san.portals, spec.san.target, spec.san.lun], [portals, target, 2])
})
