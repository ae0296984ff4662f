// Validations of the cluster. On simulated hosts the set-up checks run, and those that need a guest are skipped.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { after, afterEach, before, test } from 'node:test'
import { systemViewerPage, waitUntilDenied } from '../support/roles.mjs'
import { fill, navigate, saveScreenshot, TestServer } from '../support/server.mjs'

const WORST_FIRST = ['failed', 'warning', 'skipped', 'passed']
const WARNING = /no route sends the cluster's alerts to anyone/i

let server
before(async () => {
  server = await TestServer.start({ hosts: 2 })
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const button = (within, name) => within.getByRole('button', { name, exact: true })
const checks = (page) => page.getByRole('table', { name: 'Checks' })
const warningRow = (page) => checks(page).getByRole('row').filter({ hasText: WARNING })

async function download(control) {
  const [file] = await Promise.all([control.page().waitForEvent('download'), control.click()])
  return { name: file.suggestedFilename(), text: await readFile(await file.path(), 'utf8') }
}

test('an administrator validates the cluster, and a viewer can only read the report', async () => {
  const admin = await server.newPage()
  await navigate(admin, 'Nodes', 'Validation')
  await admin.getByText('No validations yet.').waitFor()

  await button(admin, 'Validate the cluster …').click()
  const dialog = admin.getByRole('dialog')
  await fill(dialog, { Nodes: 'n1' })
  await dialog.getByText('novacron cluster validate --node n1').waitFor()
  await button(dialog, 'Validate').click()
  await admin.waitForURL('**/validations/validation-*')
  const name = new URL(admin.url()).pathname.split('/').at(-1)

  // The downloads appear when the validation has finished.
  const htmlLink = admin.getByRole('link', { name: 'Download HTML' })
  await htmlLink.waitFor()
  await admin.getByRole('main').locator('header [data-state=warning]').waitFor()
  await warningRow(admin).locator('[data-state=warning]').waitFor()
  assert.match(await warningRow(admin).innerText(), /Remedy: \S/)
  assert.doesNotMatch(await checks(admin).innerText(), /\(CLI: /)
  await saveScreenshot(admin, 'validation')

  const results = await checks(admin)
    .locator('[data-state]')
    .evaluateAll((marks) => marks.map((mark) => mark.dataset.state))
  const ranks = results.map((result) => WORST_FIRST.indexOf(result))
  assert.deepEqual(ranks, ranks.toSorted())
  assert.ok(results.includes('skipped'))

  const html = await download(htmlLink)
  assert.equal(html.name, `${name}.html`)
  assert.match(html.text, /no route sends/i)

  const json = await download(button(admin, 'Download JSON'))
  const report = JSON.parse(json.text)
  assert.equal(json.name, `${name}.json`)
  assert.deepEqual(report.spec.nodes, ['n1'])
  assert.equal(report.status.run.checks.length, results.length)

  const viewer = await systemViewerPage(server)
  await navigate(viewer, 'Nodes', 'Validation')
  await waitUntilDenied(button(viewer, 'Validate the cluster …'), 'cluster:validate')
  await viewer.getByRole('table', { name: 'Validation' }).getByRole('link', { name }).click()
  await warningRow(viewer).waitFor()
  await waitUntilDenied(button(viewer, 'Delete …'), 'validation:delete')
})
