// VMs go from node to node while one watches: one by one, and because their node is drained.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { focusedOn, navigate, picture, pressTo, until, World } from '../support/world.mjs'

const PROJECT = '/v1/projects/default'
/** Large enough for its memory to be on its way for some seconds. */
const LARGE = '24GiB'

let world
let page
before(async () => {
  world = await World.start({ hosts: 3 })
  page = await world.visitor()
  await world.cli('node', 'set', 'n1', '--zone', 'east')
  await world.cli('vm', 'create', 'stays', '--cpus', '1', '--memory', '1GiB', '--disk', '1GiB', '--zone', 'east')
  await world.cli('vm', 'create', 'goes', '--cpus', '1', '--memory', LARGE)
  for (const name of ['stays', 'goes']) await world.cli('start', name)
  if ((await nodeOf('goes')) !== 'n1') await world.cli('migrate', 'goes', '--to', 'n1')
})
after(() => world?.end())
afterEach(() => world.checkComplaints())

const vm = (name) => world.api(page, 'GET', `${PROJECT}/vms/${name}`)
const nodeOf = async (name) => (await vm(name)).status.placement.node
const nodeIs = (state) => page.getByRole('main').locator(`header [data-state=${state}]`).waitFor()
const dialog = () => page.getByRole('dialog')
const drawer = () => page.getByRole('region', { name: 'Tasks' })

/** The progress bar of a step moves while one looks at it. */
async function advances(bar) {
  const share = async () => Number(await bar.getAttribute('aria-valuenow'))
  await bar.waitFor()
  const first = await share()
  await until('it goes on', async () => (await share()) > first)
}

test('a VM is migrated, and its task shows how far it is, what was expected and what it took', async () => {
  await page.goto(`${world.base}/p/default/vms/goes`)
  await page.getByRole('button', { name: 'More for goes' }).click()
  await page.getByRole('menuitem', { name: 'Migrate …' }).click()
  await dialog().getByText('Currently on n1').waitFor()
  await dialog().getByLabel('Target node').selectOption('n2')
  await picture(page, 'migrate')
  await dialog().getByRole('button', { name: 'Migrate' }).click()
  await advances(drawer().getByRole('progressbar', { name: 'copying memory' }))
  await navigate(page, 'Activity')
  await page.getByRole('link', { name: 'migrate' }).first().click()
  await page.getByRole('heading', { name: 'migrate VM goes' }).waitFor()
  const main = page.getByRole('main')
  await advances(main.getByRole('progressbar', { name: 'copying memory' }))
  await main.getByText('Expected').waitFor()
  await picture(page, 'migrating')
  await main.getByText('Measured').waitFor()
  await picture(page, 'migrated')
  assert.equal(await nodeOf('goes'), 'n2')
  await page.goto(`${world.base}/p/default/vms/goes`)
  await main.getByRole('link', { name: 'n2' }).first().waitFor()
})

test('a VM goes ahead of its memory when that is asked for', async () => {
  await page.goto(`${world.base}/p/default/vms/goes`)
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
  await picture(page, 'post-copy')
})

test('a node that cannot take the VM is refused at its field, with the reason', async () => {
  world.expected = [/status of 409/]
  await page.goto(`${world.base}/p/default/vms/stays`)
  await page.getByRole('button', { name: 'More for stays' }).click()
  await page.getByRole('menuitem', { name: 'Migrate …' }).click()
  await dialog().getByLabel('Target node').selectOption('n3')
  await dialog().getByRole('button', { name: 'Migrate' }).click()
  await dialog().getByRole('alert').filter({ hasText: 'it is not in zone "east"' }).waitFor()
  await picture(page, 'migrate-refused')
})

test('a node is drained after one has seen who goes where, and gets its VMs back', async () => {
  await world.cli('migrate', 'goes', '--to', 'n1')
  await page.goto(`${world.base}/nodes/n1`)
  await page.getByRole('button', { name: 'Drain …' }).click()
  await dialog().getByText('1 of 2 VMs of node "n1" cannot leave it.').waitFor()
  const lines = dialog().getByRole('list', { name: 'VMs of n1' }).getByRole('listitem')
  await lines.filter({ hasText: /^goes\s*moves to n[23]$/ }).waitFor()
  await lines.filter({ hasText: 'it is not in zone "east"' }).waitFor()
  await dialog().getByLabel(/^Stop VMs that cannot migrate/).check()
  await dialog().getByText('novacron node drain n1 --stop').waitFor()
  await picture(page, 'drain')
  await dialog().getByRole('button', { name: 'Drain' }).click()

  await nodeIs('maintenance')
  await page.getByText(/^In maintenance since/).waitFor()
  // Closed, the drawer shows the newest task alone: the migration that the drain has begun.
  await page.getByRole('button', { name: /^Tasks/ }).click()
  await drawer().getByRole('progressbar', { name: /VMs? ha(ve|s) yet to leave/ }).waitFor()
  await picture(page, 'draining')
  await drawer().getByText('No running tasks.').waitFor()
  await drawer().getByRole('tab', { name: 'Recent' }).click()
  await drawer().getByRole('button', { name: 'Details of drain n1' }).click()
  await drawer().getByText(/^VM "goes" is on node "n[23]"$/).waitFor()
  await drawer().getByText(/^VM "stays" stays: .*it is not in zone "east"/).waitFor()
  await picture(page, 'drained')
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

test('without a pointer, too', async () => {
  await page.goto(`${world.base}/nodes/n3`)
  await page.getByRole('button', { name: 'Drain …' }).waitFor()
  await pressTo(page, 'Tab', 'Drain …')
  await page.keyboard.press('Enter')
  await dialog().getByText('No VM is on node "n3".').waitFor()
  assert.equal(await focusedOn(page), 'Cancel', 'what is not easily undone is not under the finger')
  await pressTo(page, 'Tab', 'Drain')
  await page.keyboard.press('Enter')
  await nodeIs('maintenance')
  await pressTo(page, 'Tab', 'End maintenance')
  await page.keyboard.press('Enter')
  await nodeIs('ready')

  await page.goto(`${world.base}/p/default/vms/goes`)
  await page.getByRole('button', { name: 'More for goes' }).waitFor()
  await pressTo(page, 'Tab', 'More for goes')
  await page.keyboard.press('Enter')
  await page.getByRole('menuitem').first().waitFor()
  await pressTo(page, 'ArrowDown', 'Migrate …')
  await page.keyboard.press('Enter')
  await dialog().getByText('Currently on n1').waitFor()
  await page.keyboard.type('n3') // a select takes what is typed
  await pressTo(page, 'Tab', 'Migrate')
  await page.keyboard.press('Enter')
  await until('it is there', async () => (await nodeOf('goes')) === 'n3')
})
