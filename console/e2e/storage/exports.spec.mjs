// Exporting volumes and VMs as browser downloads, and importing them again.
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { execFile } from 'node:child_process'
import path from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { promisify } from 'node:util'
import { rowAction, diskContent, saveScreenshot, until, TestServer } from '../support/server.mjs'

const run = promisify(execFile)

let server
let page
let tar
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.image(page)
  await server.cli('launch', 'tiny', 'web', '--no-ssh-key', '--cpus', '3', '--memory', '768MiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

/** Clicks Download in the dialog and returns the file's name and content. */
async function downloaded() {
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Download' }).click(),
  ])
  const file = path.join(server.data, download.suggestedFilename())
  await download.saveAs(file)
  return { name: download.suggestedFilename(), content: await readFile(file) }
}

test('exporting a running VM requires a snapshot', async () => {
  await page.goto(`${server.base}/p/default/vms/web`)
  const open = async () => {
    await page.getByRole('button', { name: 'More for web' }).click()
    await page.getByRole('menuitem', { name: 'Export …' }).click()
  }
  await open()
  await page.getByRole('dialog').getByText('VM web is running.').waitFor()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel' }).click()
  await server.cli('snapshot', 'create', 'web', 'before')
  await open()
  await page.getByLabel('As of').filter({ hasText: 'Snapshot before' }).waitFor()
  await saveScreenshot(page, 'export')
  tar = await downloaded()
  assert.equal(tar.name, 'web-before.tar')
  assert.equal(tar.content.subarray(0, 10).toString(), 'image.toml')
})

test('the exported image launches a VM with the same settings', async () => {
  await page.goto(`${server.base}/p/default/images`)
  await page.getByRole('button', { name: 'Upload' }).click()
  await page
    .getByLabel('File')
    .setInputFiles({ name: 'web-copy.tar', mimeType: 'application/x-tar', buffer: tar.content })
  await page.getByRole('dialog').getByRole('button', { name: 'Upload' }).click()
  await page.locator('tr[data-name="web-copy"] [data-state=ready]').waitFor()
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByText('web-copy', { exact: true }).click()
  const summary = page.getByLabel('Summary')
  await summary.getByText('768 MiB').waitFor()
  await summary.getByText(/^root \d/).waitFor()
  await page.getByLabel(/\bname\b/i).fill('web2')
  await page.getByRole('button', { name: 'Launch web2' }).click()
  await page.waitForURL('**/vms/web2')
  await until('the VM matches the original', async () => {
    const vm = await server.api(page, 'GET', '/v1/projects/default/vms/web2')
    return vm.spec.cpus === 3 && vm.spec.memory === 768 << 20 && vm.spec.disks.length === 1
  })
  const volume = await server.api(page, 'GET', '/v1/projects/default/volumes/web2-root')
  assert.deepEqual([volume.spec.image, volume.spec.image_disk], ['web-copy', 'root'])
})

const vm = (name) => server.api(page, 'GET', `/v1/projects/default/vms/${name}`)
const file = (name, buffer) => ({ name, mimeType: 'application/x-tar', buffer })

test('an image of a whole VM is marked as such and can create a VM', async () => {
  await page.goto(`${server.base}/p/default/images`)
  await page.locator('tr[data-name="web-copy"]').getByText('VM', { exact: true }).waitFor()
  await page.getByRole('button', { name: 'More for tiny' }).click()
  await page.getByRole('menuitem', { name: 'Rename' }).waitFor()
  assert.equal(await page.getByRole('menuitem', { name: 'Create a VM' }).count(), 0)
  await page.keyboard.press('Escape')
  await rowAction(page, 'web-copy', 'Create a VM')
  const dialog = page.getByRole('dialog')
  await dialog.getByText('768 MiB').waitFor()
  await dialog.getByText('VM web already exists').waitFor()
  assert.ok(await dialog.getByRole('button', { name: 'Create' }).isDisabled(), 'a name is required')
  await dialog.getByLabel(/\bname\b/i).fill('web3')
  await dialog.getByText('novacron vm create web3 --image web-copy').waitFor()
  await dialog.getByRole('button', { name: 'Create' }).click()
  await page.waitForURL('**/vms/web3')
  const { spec } = await vm('web3')
  assert.deepEqual(
    [spec.cpus, spec.memory, spec.disks.length, spec.run],
    [3, 768 << 20, 1, 'stopped'],
  )
})

test('a VM is imported from a file by keyboard and started', async () => {
  await page.goto(`${server.base}/p/default/vms`)
  await page.getByRole('button', { name: 'Import a VM', disabled: false }).focus()
  await page.keyboard.press('Enter')
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('File').setInputFiles(file('web.tar', tar.content))
  await dialog.getByLabel(/\bname\b/i).fill('web')
  await dialog.getByText('VM web already exists').waitFor()
  assert.ok(
    await dialog.getByRole('button', { name: 'Import' }).isDisabled(),
    'checked before the upload',
  )
  await dialog.getByLabel(/\bname\b/i).fill('brought')
  await dialog.getByLabel('Start it').focus()
  await page.keyboard.press('Space')
  await dialog.getByText('novacron import web.tar brought --start').waitFor()
  await saveScreenshot(page, 'import-vm')
  await page.keyboard.press('Enter')
  await page.waitForURL('**/vms/brought')
  await page.getByRole('main').locator('[data-state=running]').first().waitFor()
  const { spec } = await vm('brought')
  assert.deepEqual([spec.image, spec.cpus, spec.memory], ['brought', 3, 768 << 20])
})

test('a failed VM import from a URL is reported and frees its name', async () => {
  // The failed image is deleted while the form polls it.
  server.expectedErrors = [/status of 404/]
  await page.goto(`${server.base}/p/default/vms`)
  await page.getByRole('button', { name: 'Import a VM' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('or URL').fill('https://images.example/missing')
  await dialog.getByLabel(/\bname\b/i).fill('fetched')
  await dialog.getByRole('button', { name: 'Import' }).click()
  await dialog.getByRole('alert').getByText('the server returned 404 Not Found').waitFor()
  const images = async () =>
    (await server.api(page, 'GET', '/v1/projects/default/images')).items.map(
      (image) => image.meta.name,
    )
  await until('the image is gone', async () => !(await images()).includes('fetched'))
  // A simulated download contains no VM.
  await dialog.getByLabel('or URL').fill('https://images.example/web.tar')
  await dialog.getByText('novacron import https://images.example/web.tar fetched').waitFor()
  await dialog.getByRole('button', { name: 'Import' }).click()
  await dialog
    .getByRole('alert')
    .getByText(/web.tar contains no VM; it was imported as image "fetched"/)
    .waitFor()
  assert.ok((await images()).includes('fetched'))
})

test('a file without a VM is reported and kept as an image', async () => {
  await page.goto(`${server.base}/p/default/vms`)
  await page.getByRole('button', { name: 'Import a VM' }).click()
  const dialog = page.getByRole('dialog')
  await dialog
    .getByLabel('File')
    .setInputFiles({ name: 'plain.tar', mimeType: 'application/x-tar', buffer: diskContent() })
  await dialog.getByRole('button', { name: 'Import' }).click()
  await dialog
    .getByRole('alert')
    .getByText(/contains no VM; it was imported as image "plain"/)
    .waitFor()
})

test('a volume is exported in the chosen format', async () => {
  await server.cli('stop', 'web', '--force')
  await page.goto(`${server.base}/p/default/volumes`)
  await rowAction(page, 'web-root', 'Export')
  await page.getByLabel('Format').selectOption('raw')
  const { name, content } = await downloaded()
  assert.equal(name, 'web-root.raw')
  assert.match(content.toString(), /as raw$/)
})

test('the whole state is downloaded from the settings', async () => {
  await page.goto(`${server.base}/settings`)
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Back up cluster state' }).click(),
  ])
  assert.equal(download.suggestedFilename(), 'novacron-state.backup')
  const file = path.join(server.data, 'state.backup')
  await download.saveAs(file)
  // A restore succeeds only if the backup is complete.
  const other = path.join(server.data, 'other')
  await run(server.bin, ['--data-dir', other, 'state', 'restore', file])
})
