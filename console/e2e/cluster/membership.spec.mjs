// Real daemons become one cluster by the line that the page gives, and the page says what may be lost. No guest runs.
import assert from 'node:assert/strict'
import net from 'node:net'
import { after, afterEach, before, test } from 'node:test'
import { picture, World } from '../support/world.mjs'

let page
const nodes = {}
before(async () => {
  nodes.a = await World.start({ hosts: 0, args: await place('a') })
  page = await nodes.a.visitor()
  await page.goto(`${nodes.a.base}/cluster`)
})
after(async () => {
  for (const node of Object.values(nodes)) await node.end()
})
afterEach(() => nodes.a.checkComplaints())

/** A name and a port for other nodes. */
async function place(name) {
  const listener = net.createServer()
  await new Promise((resolve) => listener.listen(0, '127.0.0.1', resolve))
  const { port } = listener.address()
  await new Promise((resolve) => listener.close(resolve))
  return ['--name', name, '--cluster-listen', `127.0.0.1:${port}`]
}

const main = () => page.getByRole('main')
const says = (text) => main().getByRole('heading', { name: text }).waitFor()
const state = (member, word) => main().locator(`tr[data-member=${member}]`).getByText(word, { exact: true }).waitFor()

test('a node is added with the line that the page gives', async () => {
  nodes.a.expected = [/status of 409/]
  await says('One node; add two more (or one and a witness) to survive the loss of one.')
  await page.getByRole('button', { name: 'Add a node' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByRole('button', { name: 'Continue' }).click()
  await dialog.getByRole('alert').filter({ hasText: 'Other machines cannot reach this node' }).waitFor()
  await picture(page, 'add-node-refused')
  await dialog.getByLabel('All nodes run on this machine').check()
  await dialog.getByRole('button', { name: 'Continue' }).click()
  const line = await dialog.locator('code').innerText()
  await picture(page, 'add-node')
  await page.keyboard.press('Escape')
  const join = line.split(' ').slice(2)
  assert.equal(join[0], '--join')
  nodes.b = await World.start({ hosts: 0, args: [...(await place('b')), ...join] })
  await says(/^Losing node "a" stops the cluster; add a third node or a witness\.$/)
  await state('a', 'leader')
  await state('b', 'reachable')
})

test('one of three may be lost; the page names it, and sees it come back', async () => {
  const token = (await nodes.b.cli('cluster', 'token', 'create', '--loopback')).trim()
  nodes.c = await World.start({ hosts: 0, args: [...(await place('c')), '--join', token] })
  await says('Quorum is healthy: tolerates the failure of one of 3 voters.')
  await picture(page, 'cluster')
  await nodes.c.stopServer('SIGKILL')
  await says('Node "c" cannot be reached; losing another voter stops the cluster.')
  await state('c', 'lost')
  await picture(page, 'cluster-lost')
  await nodes.c.startServer()
  await says('Quorum is healthy: tolerates the failure of one of 3 voters.')
})

test('a member loses its vote, gets it back, and is removed', async () => {
  const choose = async (name) => {
    await main().getByRole('button', { name: 'More for c' }).click()
    await page.getByRole('menuitem', { name }).click()
  }
  await main().getByText(/^Version \d+ is active\.$/).waitFor()
  await choose('Demote to worker')
  await state('c', 'no')
  await choose('Promote to voter')
  await state('c', 'voter')
  await says('Quorum is healthy: tolerates the failure of one of 3 voters.')
  await choose('Remove …')
  await page.getByRole('dialog').getByRole('button', { name: 'Remove', exact: true }).click()
  await main().locator('tr[data-member=c]').waitFor({ state: 'detached' })
})

test('one join token can be created for several nodes', async () => {
  await page.getByRole('button', { name: 'Add a node' }).click()
  const dialog = page.getByRole('dialog')
  const submit = dialog.getByRole('button', { name: 'Continue' })
  await dialog.getByLabel('Number of nodes').fill('1001')
  await dialog.getByText('Enter a whole number from 1 to 1000').waitFor()
  assert.ok(await submit.isDisabled())
  await dialog.getByLabel('Number of nodes').fill('5')
  nodes.a.expected = [/status of 409/]
  await submit.click()
  await dialog.getByLabel('All nodes run on this machine').check()
  await submit.click()
  await dialog.getByText('is valid for 5 nodes').waitFor()
})
