// Two clusters are paired, replicate a VM, and fail it over, all in their consoles.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer, until } from '../support/server.mjs'

const east = {}
const west = {}
before(async () => {
  for (const site of [east, west]) {
    site.server = await TestServer.start({ hosts: 0, args: ['--site-listen', '127.0.0.1:0'] })
    site.page = await site.server.newPage()
  }
  await east.server.cli('create', 'db', '--disk', '64MiB', '--label', 'app=shop')
})
after(async () => {
  try {
    // A guest outlives its daemon.
    await east.server?.cli('stop', 'db', '--force')
  } finally {
    await Promise.all([east, west].map((site) => site.server?.end()))
  }
})
afterEach(() => [east, west].forEach((site) => site.server.checkConsoleErrors()))

const open = (site, path) => site.page.goto(`${site.server.base}/p/default/${path}`)
const dialog = (site) => site.page.getByRole('dialog')
const click = (within, name) => within.getByRole('button', { name, exact: true }).first().click()
const fill = (site, label, text) => dialog(site).getByLabel(label, { exact: true }).fill(text)

async function submit(site, name) {
  await click(dialog(site), name)
  await dialog(site).waitFor({ state: 'hidden' })
}

const waitUntil = (site, role, state) =>
  until(`a ${state} ${role}`, async () => {
    const [{ status } = {}] = await site.server.list('replication')
    return status?.ownership.role === role && status.state === state
  })

async function failOver(site, { planned }) {
  await open(site, 'replications/shop')
  await click(site.page, 'Fail over')
  await dialog(site).getByLabel('Planned').setChecked(planned)
  await fill(site, 'Type “shop” to confirm', 'shop')
  await saveScreenshot(site.page, planned ? 'planned-failover' : 'unplanned-failover')
  await submit(site, 'Fail over')
}

test('each console names its cluster', async () => {
  await east.server.cli('cluster', 'set', '--name', 'East')
  await open(east, 'sites')
  await east.page.getByRole('link', { name: 'East, overview' }).waitFor()

  await west.page.goto(`${west.server.base}/cluster`)
  await click(west.page, 'Name the cluster')
  await fill(west, 'Name', 'West <b>')
  await submit(west, 'Save')
  await west.page.getByRole('link', { name: 'West <b>, overview' }).waitFor()
  assert.equal(await west.page.title(), 'Quorum – West <b> – NovaCron')
  await assert.rejects(west.server.cli('cluster', 'set', '--name', 'a\nb'), /one line/)
})

test('two clusters are paired with a token', async () => {
  await open(west, 'sites')
  await saveScreenshot(west.page, 'no-sites')
  await click(west.page, 'Create a token')
  await click(dialog(west), 'Create')
  await dialog(west).getByText('It is shown only once').waitFor()
  const token = await dialog(west).locator('code').innerText()

  await open(east, 'sites')
  await click(east.page, 'Add a site')
  await fill(east, 'Name', 'dr')
  await fill(east, 'Token', token)
  await saveScreenshot(east.page, 'add-site')
  await submit(east, 'Add')
  await east.page.getByRole('row', { name: /^connected dr/ }).waitFor()
  await saveScreenshot(east.page, 'sites')
})

test('a replication shows the lag of its VM, whose standby cannot be started', async () => {
  await open(east, 'replications')
  await click(east.page, 'Create a replication')
  await fill(east, 'Name', 'shop')
  await fill(east, 'VMs with the labels', 'app=shop')
  await fill(east, 'RPO', '5s')
  await saveScreenshot(east.page, 'create-replication')
  await submit(east, 'Create')
  await waitUntil(west, 'standby', 'current')
  await until('a measured lag', async () =>
    /db: \d/.test(await west.server.cli('replication', 'lag', 'shop')),
  )

  await east.page.getByRole('img', { name: 'sends its data to' }).waitFor()
  await open(west, 'dr-plans')
  await west.page.getByRole('img', { name: 'receives the data of' }).waitFor()
  await west.page.getByText('move them here with a planned failover').waitFor()
  await saveScreenshot(west.page, 'disaster-recovery')

  await open(west, 'dr-plans/shop')
  await west.page.waitForURL('**/replications/shop')
  await west.page.locator('canvas').first().waitFor()
  await saveScreenshot(west.page, 'standby')

  await open(west, 'vms/db')
  await west.page.getByText('runs at site').first().waitFor()
  await saveScreenshot(west.page, 'standby-vm')
  const start = west.page.getByRole('button', { name: 'Start', exact: true, disabled: false })
  assert.equal(await start.count(), 0)
})

test('the VM fails over, and the former source discards its writes after a takeover', async () => {
  await failOver(west, { planned: true })
  await waitUntil(west, 'source', 'current')
  await waitUntil(east, 'standby', 'current')
  await west.page.getByText('Last failover').waitFor()
  await saveScreenshot(west.page, 'source')

  await failOver(east, { planned: false })
  await click(west.page, 'Discard unsent writes')
  await fill(west, 'Type “shop” to confirm', 'shop')
  await saveScreenshot(west.page, 'discard')
  await submit(west, 'Discard')
  await waitUntil(west, 'standby', 'current')

  await west.page.setViewportSize({ width: 390, height: 800 })
  await saveScreenshot(west.page, 'standby-phone')
})

test('a VM that has left is acknowledged, and its page names its replication', async () => {
  await west.page.setViewportSize({ width: 1280, height: 800 })
  await east.server.cli('create', 'web', '--disk', '64MiB', '--label', 'app=shop')
  await open(east, 'vms/web')
  await east.page.getByRole('link', { name: 'source in shop' }).waitFor()
  await open(west, 'replications/shop')
  await west.page.getByRole('row', { name: /^web current/ }).waitFor()

  await east.server.cli('set', 'web', '--label', 'app-')
  await click(west.page, 'Acknowledge')
  await saveScreenshot(west.page, 'acknowledge')
  await submit(west, 'Acknowledge')
  await waitUntil(west, 'standby', 'current')
})

test('the copies of a test are kept until it is ended', async () => {
  await east.server.cli('start', 'db')
  await west.server.cli('dr', 'set', 'shop', '--boot-timeout', '1s')
  await until('a guest at the source', async () => {
    const vms = await west.server.list('vm')
    return vms.some((vm) => vm.status.replication?.was_running)
  })

  await click(west.page, 'Test')
  await fill(west, 'Keep the copies for', '2h')
  await submit(west, 'Start the test')
  await west.page
    .getByRole('link', { name: /^db-test-/ })
    .first()
    .waitFor()
  await saveScreenshot(west.page, 'kept-test')

  await click(west.page, 'End the test')
  await submit(west, 'Delete the copies')
  await west.page.getByText('Test copies, kept until').waitFor({ state: 'hidden' })
})

test('the standby keeps points, and a test says if none is old enough', async () => {
  await click(west.page, 'Keep points')
  await fill(west, 'Hourly points', '24')
  await saveScreenshot(west.page, 'keep-points')
  await submit(west, 'Save')
  await west.page.getByText('24 hourly, 0 daily').waitFor()
  await until('a kept point', async () => {
    const snapshots = await west.server.list('snapshot')
    return snapshots.some((snapshot) => snapshot.status.data?.point)
  })

  await click(west.page, 'Test')
  await fill(west, 'Use kept points from before', '2020-01-31T12:00')
  west.server.expectedErrors = [/status of 409/]
  await click(dialog(west), 'Start the test')
  await dialog(west).getByText('no VM has a kept point from 2020').waitFor()
  await saveScreenshot(west.page, 'earlier-point')
  await click(dialog(west), 'Cancel')
})

test('no planned failover is proposed while the source does not answer', async () => {
  await east.server.cli('site', 'delete', 'dr', '--yes')
  await open(west, 'dr-plans')
  await west.page.getByText('fail over with the data that is here').waitFor()
  await saveScreenshot(west.page, 'disaster-recovery-without-source')
  await click(west.page, 'Fail over')
  await dialog(west).getByText('does not answer').waitFor()
  await dialog(west).getByText('The oldest data is from').waitFor()
  await saveScreenshot(west.page, 'failover-without-source')
  assert.doesNotMatch(await dialog(west).innerText(), /--planned/)
})
