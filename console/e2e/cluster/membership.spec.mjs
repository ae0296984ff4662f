// Real daemons form a cluster with the join command from the page, which shows the failure tolerance. No guests run.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { nodeArgs, saveScreenshot, TestServer } from '../support/server.mjs'

let page
const nodes = {}
before(async () => {
  nodes.a = await TestServer.start({ hosts: 0, args: await nodeArgs('a') })
  page = await nodes.a.newPage()
  await page.goto(`${nodes.a.base}/cluster`)
})
after(async () => {
  for (const node of Object.values(nodes)) await node.end()
})
afterEach(() => nodes.a.checkConsoleErrors())

const main = () => page.getByRole('main')
const waitForHeading = (text) => main().getByRole('heading', { name: text }).waitFor()
const state = (member, word) =>
  main().locator(`tr[data-member=${member}]`).getByText(word, { exact: true }).waitFor()

test('a node is added with the join command from the page', async () => {
  nodes.a.expectedErrors = [/status of 409/]
  await waitForHeading('One node; add two more (or one and a witness) to survive the loss of one.')
  await page.getByRole('button', { name: 'Add a node' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByRole('button', { name: 'Continue' }).click()
  await dialog
    .getByRole('alert')
    .filter({ hasText: 'Other machines cannot reach this node' })
    .waitFor()
  await saveScreenshot(page, 'add-node-refused')
  await dialog.getByLabel('All nodes run on this machine').check()
  await dialog.getByRole('button', { name: 'Continue' }).click()
  const command = await dialog.locator('code').innerText()
  await saveScreenshot(page, 'add-node')
  await page.keyboard.press('Escape')
  const join = command.split(' ').slice(2)
  assert.equal(join[0], '--join')
  nodes.b = await TestServer.start({ hosts: 0, args: [...(await nodeArgs('b')), ...join] })
  await waitForHeading(/^Losing node "a" stops the cluster; add a third node or a witness\.$/)
  await state('a', 'leader')
  await state('b', 'reachable')
})

test('the page reports the failure and recovery of one of three voters', async () => {
  const token = (await nodes.b.cli('cluster', 'token', 'create', '--loopback')).trim()
  nodes.c = await TestServer.start({ hosts: 0, args: [...(await nodeArgs('c')), '--join', token] })
  await waitForHeading('Quorum is healthy: tolerates the failure of one of 3 voters.')
  await saveScreenshot(page, 'cluster')
  await nodes.c.stopServer('SIGKILL')
  await waitForHeading('Node "c" cannot be reached; losing another voter stops the cluster.')
  await state('c', 'lost')
  await saveScreenshot(page, 'cluster-lost')
  await nodes.c.startServer()
  await waitForHeading('Quorum is healthy: tolerates the failure of one of 3 voters.')
})

test('a member is demoted, promoted and removed', async () => {
  const choose = async (name) => {
    await main().getByRole('button', { name: 'More for c' }).click()
    await page.getByRole('menuitem', { name }).click()
  }
  await main()
    .getByText(/^Version \d+ is active\.$/)
    .waitFor()
  await choose('Demote to worker')
  await state('c', 'no')
  await choose('Promote to voter')
  await state('c', 'voter')
  await waitForHeading('Quorum is healthy: tolerates the failure of one of 3 voters.')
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
  nodes.a.expectedErrors = [/status of 409/]
  await submit.click()
  await dialog.getByLabel('All nodes run on this machine').check()
  await submit.click()
  await dialog.getByText('is valid for 5 nodes').waitFor()
})
