// Uplinks: the form, the state on each node, and a network on one. Simulated nodes have no NICs, so the change is blocked.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { fill, navigate, rowAction, saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(async () => {
  await page.unrouteAll({ behavior: 'ignoreErrors' })
  server.checkConsoleErrors()
})

const dialog = () => page.getByRole('dialog')
const row = (name) => page.locator(`tr[data-name="${name}"]`)
const click = (name, within = page.getByRole('main')) =>
  within.getByRole('button', { name, exact: true }).first().click()
const specOf = async (name) => (await server.api(page, 'GET', `/v1/uplinks/${name}`)).spec

async function submit(verb) {
  await click(verb, dialog())
  await dialog().waitFor({ state: 'detached' })
}

/** Changes the server's responses to reads of `url`. */
const rewrite = (url, change) =>
  page.route(url, async (route) => {
    const json = await (await route.fetch()).json()
    change(json)
    await route.fulfill({ json })
  })

test('an uplink is created, and each node says why it cannot apply it', async () => {
  await navigate(page, 'Networks', 'Uplinks')
  await page.getByText('No uplinks.').waitFor()
  await click('Create an uplink')
  await fill(dialog(), { Name: 'lan', NICs: 'eno2, eno3', 'Bond mode': 'lacp', MTU: '500' })
  server.expectedErrors = [/status of (400|422)/]
  await click('Create', dialog())
  await dialog().getByText('The MTU must be between 1280 and 9216.').waitFor()
  await fill(dialog(), { MTU: '9000' })
  await click('Add a node override', dialog())
  await fill(dialog().getByRole('group', { name: 'node override 1' }), { Node: 'n2', NICs: 'eth1' })
  assert.equal(
    await dialog().locator('code').textContent(),
    'novacron uplink create lan --nics eno2,eno3 --bond lacp --mtu 9000 --node-nics n2=eth1',
  )
  await submit('Create')
  await row('lan').filter({ hasText: '0 of 2' }).waitFor()
  await saveScreenshot(page, 'uplinks')
  await row('lan').getByRole('link', { name: 'lan' }).click()
  await row('n2').getByText('blocked', { exact: true }).waitFor()
  await row('n2').getByText(`on node "n2", the node cannot configure its host's links`).waitFor()
  await saveScreenshot(page, 'uplink')
})

test('the bond mode, the MTU and an override are removed', async () => {
  await click('Edit …')
  await click('Remove node override 1', dialog())
  await fill(dialog(), { 'Bond mode': '', MTU: '' })
  await submit('Save')
  assert.deepEqual(await specOf('lan'), { nics: ['eno2', 'eno3'] })
})

test('a change that a node has rolled back is retried', async () => {
  await rewrite('**/v1/uplinks/lan', ({ meta, status }) => {
    Object.assign(status.nodes[0], { phase: 'rolled_back', generation: meta.generation })
  })
  await page.reload()
  await click('Retry')
  await page.getByText('Started a retry of lan').waitFor()
})

test('a network uses the uplink with a VLAN tag', async () => {
  await page.goto(`${server.base}/p/default/networks`)
  await click('Create a network')
  await fill(dialog(), { Name: 'office', Kind: 'bridge', Uplink: 'lan', 'VLAN tag': '20' })
  assert.equal(
    await dialog().locator('code').textContent(),
    'novacron network create office --uplink lan --vlan 20',
  )
  await saveScreenshot(page, 'network-on-uplink')
  await submit('Create')
  await row('office').getByText('uplink lan, VLAN 20').waitFor()
})

test('a reported NIC is picked, and its uplink is deleted', async () => {
  await rewrite('**/v1/nodes?*', ({ items }) => {
    for (const { status } of items)
      status.report.nics = [
        { name: 'eno1', mac: '02:00:00:00:00:01', link: 'up', usage: 'host' },
        { name: 'eno4', mac: '02:00:00:00:00:04', link: 'up', usage: 'free' },
      ]
  })
  await page.goto(`${server.base}/uplinks`)
  await click('Create an uplink')
  await fill(dialog(), { Name: 'spare' })
  await dialog().getByLabel('eno1: used by the host').waitFor()
  await dialog().getByLabel('eno4: free').check()
  await saveScreenshot(page, 'uplink-form')
  await submit('Create')
  assert.deepEqual((await specOf('spare')).nics, ['eno4'])
  await rowAction(page, 'spare', 'Delete')
  await submit('Delete')
  await page.mouse.move(0, 0)
  await row('spare').waitFor({ state: 'detached' })
})
