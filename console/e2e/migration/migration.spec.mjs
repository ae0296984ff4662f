// Live migration and node drain in the console.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import {
  focusedName,
  navigate,
  saveScreenshot,
  pressUntilFocused,
  until,
  TestServer,
} from '../support/server.mjs'

const PROJECT = '/v1/projects/default'
/** Large enough for the memory copy to take several seconds. */
const LARGE = '24GiB'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 3 })
  page = await server.newPage()
  await server.cli('node', 'set', 'n1', '--zone', 'east')
  await server.cli(
    'vm',
    'create',
    'stays',
    '--cpus',
    '1',
    '--memory',
    '1GiB',
    '--disk',
    '1GiB',
    '--zone',
    'east',
  )
  await server.cli('vm', 'create', 'goes', '--cpus', '1', '--memory', LARGE)
  for (const name of ['stays', 'goes']) await server.cli('start', name)
  if ((await nodeOf('goes')) !== 'n1') await server.cli('migrate', 'goes', '--to', 'n1')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const vm = (name) => server.api(page, 'GET', `${PROJECT}/vms/${name}`)
const nodeOf = async (name) => (await vm(name)).status.placement.node
const nodeIs = (state) => page.getByRole('main').locator(`header [data-state=${state}]`).waitFor()
const dialog = () => page.getByRole('dialog')
const drawer = () => page.getByRole('region', { name: 'Tasks' })

/** Waits until a progress bar advances. */
async function waitForProgress(bar) {
  const progress = async () => Number(await bar.getAttribute('aria-valuenow'))
  await bar.waitFor()
  const first = await progress()
  await until('the bar advances', async () => (await progress()) > first)
}

test('a VM is migrated, and its task shows progress and the expected and measured statistics', async () => {
  await page.goto(`${server.base}/p/default/vms/goes`)
  await page.getByRole('button', { name: 'More for goes' }).click()
  await page.getByRole('menuitem', { name: 'Migrate …' }).click()
  await dialog().getByText('Currently on n1').waitFor()
  await dialog().getByLabel('Target node').selectOption('n2')
  await saveScreenshot(page, 'migrate')
  await dialog().getByRole('button', { name: 'Migrate' }).click()
  await waitForProgress(drawer().getByRole('progressbar', { name: 'copying memory' }))
  await navigate(page, 'Activity')
  await page.getByRole('link', { name: 'migrate' }).first().click()
  await page.getByRole('heading', { name: 'migrate VM goes' }).waitFor()
  const main = page.getByRole('main')
  await waitForProgress(main.getByRole('progressbar', { name: 'copying memory' }))
  await main.getByText('Expected').waitFor()
  await saveScreenshot(page, 'migrating')
  await main.getByText('Measured').waitFor()
  await saveScreenshot(page, 'migrated')
  assert.equal(await nodeOf('goes'), 'n2')
  await page.goto(`${server.base}/p/default/vms/goes`)
  await main.getByRole('link', { name: 'n2' }).first().waitFor()
})

test('a VM is migrated by post-copy on request', async () => {
  await page.goto(`${server.base}/p/default/vms/goes`)
  await page.getByRole('button', { name: 'More for goes' }).click()
  await page.getByRole('menuitem', { name: 'Migrate …' }).click()
  await dialog().getByLabel('Target node').selectOption('n3')
  await dialog().getByLabel('Mode').selectOption('post_copy')
  await dialog().getByRole('button', { name: 'Migrate' }).click()
  await drawer().getByRole('progressbar', { name: 'fetching the rest of its memory' }).waitFor()
  assert.equal(await nodeOf('goes'), 'n3')
  await navigate(page, 'Activity')
  await page.getByRole('link', { name: 'migrate' }).first().click()
  await page.getByRole('main').getByText('post-copy', { exact: true }).waitFor()
  await page.getByRole('main').getByText('Measured').waitFor()
  await saveScreenshot(page, 'post-copy')
})

test('a node that cannot take the VM is refused at its field, with the reason', async () => {
  server.expectedErrors = [/status of 409/]
  await page.goto(`${server.base}/p/default/vms/stays`)
  await page.getByRole('button', { name: 'More for stays' }).click()
  await page.getByRole('menuitem', { name: 'Migrate …' }).click()
  await dialog().getByLabel('Target node').selectOption('n3')
  await dialog().getByRole('button', { name: 'Migrate' }).click()
  await dialog().getByRole('alert').filter({ hasText: 'it is not in zone "east"' }).waitFor()
  await saveScreenshot(page, 'migrate-refused')
})

test('a node is drained after a preview, and its VMs return after maintenance', async () => {
  await server.cli('migrate', 'goes', '--to', 'n1')
  await page.goto(`${server.base}/nodes/n1`)
  await page.getByRole('button', { name: 'Drain …' }).click()
  await dialog().getByText('1 of 2 VMs of node "n1" cannot leave it.').waitFor()
  const lines = dialog().getByRole('list', { name: 'VMs of n1' }).getByRole('listitem')
  await lines.filter({ hasText: /^goes\s*moves to n[23]$/ }).waitFor()
  await lines.filter({ hasText: 'it is not in zone "east"' }).waitFor()
  await dialog()
    .getByLabel(/^Stop VMs that cannot migrate/)
    .check()
  await dialog().getByText('novacron node drain n1 --stop').waitFor()
  await saveScreenshot(page, 'drain')
  await dialog().getByRole('button', { name: 'Drain' }).click()

  await nodeIs('maintenance')
  await page.getByText(/^In maintenance since/).waitFor()
  // The closed drawer shows only the newest task, which is the migration that the drain started.
  await page.getByRole('button', { name: /^Tasks/ }).click()
  await drawer()
    .getByRole('progressbar', { name: /VMs? ha(ve|s) yet to leave/ })
    .waitFor()
  await saveScreenshot(page, 'draining')
  await drawer().getByText('No running tasks.').waitFor()
  await drawer().getByRole('tab', { name: 'Recent' }).click()
  await drawer().getByRole('button', { name: 'Details of drain n1' }).click()
  await drawer()
    .getByText(/^VM "goes" is on node "n[23]"$/)
    .waitFor()
  await drawer()
    .getByText(/^VM "stays" stays: .*it is not in zone "east"/)
    .waitFor()
  await saveScreenshot(page, 'drained')
  assert.equal(await page.getByText('The node is empty').count(), 0, 'one VM stays')
  await page.getByRole('button', { name: /^Tasks/ }).click()
  assert.notEqual(await nodeOf('goes'), 'n1')

  await page.getByRole('button', { name: 'End maintenance' }).click()
  await page.getByText('Maintenance has ended. VMs are migrating back.').waitFor()
  await nodeIs('ready')
  await until('both run where they were', async () => {
    const both = await Promise.all(['goes', 'stays'].map(vm))
    return both.every(({ status }) => status.state === 'running' && status.placement.node === 'n1')
  })
})

test('drain and migration work by keyboard', async () => {
  await page.goto(`${server.base}/nodes/n3`)
  await page.getByRole('button', { name: 'Drain …' }).waitFor()
  await pressUntilFocused(page, 'Tab', 'Drain …')
  await page.keyboard.press('Enter')
  await dialog().getByText('No VM is on node "n3".').waitFor()
  assert.equal(await focusedName(page), 'Cancel', 'the safe choice has the focus')
  await pressUntilFocused(page, 'Tab', 'Drain')
  await page.keyboard.press('Enter')
  await nodeIs('maintenance')
  await page.getByText('The node is empty: no VM is left on it.').waitFor()
  await saveScreenshot(page, 'empty')
  await pressUntilFocused(page, 'Tab', 'End maintenance')
  await page.keyboard.press('Enter')
  await nodeIs('ready')

  await page.goto(`${server.base}/p/default/vms/goes`)
  await page.getByRole('button', { name: 'More for goes' }).waitFor()
  await pressUntilFocused(page, 'Tab', 'More for goes')
  await page.keyboard.press('Enter')
  await page.getByRole('menuitem').first().waitFor()
  await pressUntilFocused(page, 'ArrowDown', 'Migrate …')
  await page.keyboard.press('Enter')
  await dialog().getByText('Currently on n1').waitFor()
  await page.keyboard.type('n3') // typing chooses an option
  await pressUntilFocused(page, 'Tab', 'Migrate')
  await page.keyboard.press('Enter')
  await until('the VM is on n3', async () => (await nodeOf('goes')) === 'n3')
})
