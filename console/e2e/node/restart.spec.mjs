// Unsaved input survives a daemon restart.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.cli('vm', 'create', 'web', '--disk', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const vm = () => server.api(page, 'GET', '/v1/projects/default/vms/web')
async function restart() {
  server.expectedErrors = [/Failed to load resource|ERR_|status of/]
  await server.stopServer('SIGKILL')
  await page.getByText(/Disconnected since/).waitFor()
  await server.startServer()
  await until(
    'the banner is gone',
    async () => (await page.getByText('Disconnected').count()) === 0,
  )
}

test('a hardware form keeps its input', async () => {
  await page.goto(`${server.base}/p/default/vms/web/hardware`)
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByLabel('CPUs').fill('6')
  await restart()
  assert.equal(await page.getByLabel('CPUs').inputValue(), '6')
  await page.getByRole('button', { name: 'Save' }).click()
  await until('it is saved', async () => (await vm()).spec.cpus === 6)
})

test('a dialog keeps its input', async () => {
  await page.goto(`${server.base}/p/default/volumes`)
  await page.getByRole('button', { name: 'Create a volume' }).first().click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel(/\bname\b/i).fill('patient')
  await dialog.getByRole('textbox', { name: 'Size' }).fill('3GiB')
  await restart()
  assert.equal(await dialog.getByLabel(/\bname\b/i).inputValue(), 'patient')
  await dialog.getByRole('button', { name: 'Create', exact: true }).click()
  await until(
    'it is there',
    async () =>
      (await server.api(page, 'GET', '/v1/projects/default/volumes/patient')).spec.size ===
      3 * 2 ** 30,
  )
})

test('the spec editor keeps its text', async () => {
  await page.goto(`${server.base}/p/default/vms/web/spec`)
  const text = page.getByLabel('Spec of web')
  await until('the spec is shown', async () => (await text.inputValue()).includes('cpus: 6'))
  await text.fill((await text.inputValue()).replace('cpus: 6', 'cpus: 5'))
  await restart()
  assert.match(await text.inputValue(), /cpus: 5/)
  // The restarted node may update the VM, so the edit may have to be reapplied.
  const rebase = page.getByRole('button', { name: 'Reapply my changes' })
  const review = page.getByRole('button', { name: 'Review and save' })
  await rebase
    .or(review.and(page.locator(':enabled')))
    .first()
    .waitFor()
  if (await rebase.isVisible()) await rebase.click()
  await review.click()
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await until('it is saved', async () => (await vm()).spec.cpus === 5)
})
