// Keyboard-only operation. No test in this file uses the pointer.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import {
  diskContent,
  focusedName,
  pressUntilFocused,
  until,
  TestServer,
} from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.image(page)
  await server.cli('vm', 'create', 'web', '--image', 'tiny')
  await server.cli('volume', 'create', 'data', '--size', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const PROJECT = '/v1/projects/default'
const open = async (route, row) => {
  await page.goto(`${server.base}/p/default/${route}`)
  await page.locator(`tr[data-name="${row}"]`).waitFor()
}
const focused = () => focusedName(page)
const tabTo = (name) => pressUntilFocused(page, 'Tab', name)
const downTo = (name) => pressUntilFocused(page, 'ArrowDown', name)
const closed = () =>
  until('the dialog is closed', async () => (await page.getByRole('dialog').count()) === 0)

test('shortcuts open networks and pools, and search and help list them', async () => {
  await open('vms', 'web')
  for (const [key, route] of [
    ['w', '/p/default/networks'],
    ['p', '/pools'],
  ]) {
    await page.keyboard.press('g')
    await page.keyboard.press(key)
    await page.waitForURL(`**${route}`)
  }
  await page.keyboard.press('?')
  await page.getByRole('dialog').getByText('Go to networks').waitFor()
  await page.getByRole('dialog').getByText('Go to pools').waitFor()
  await page.keyboard.press('Escape')
  await page.keyboard.press('/')
  await page.getByRole('combobox', { name: 'Search' }).waitFor()
  await page.keyboard.type('networks')
  const option = page.getByRole('option').filter({ hasText: 'Networks' })
  await until(
    'the shortcut is shown',
    async () => (await option.locator('kbd').allTextContents()).join(' ') === 'g w',
  )
  await page.keyboard.press('Escape')
})

test('s starts the VM of the row', async () => {
  await open('vms', 'web')
  await page.keyboard.press('j')
  await page.keyboard.press('s')
  await page.locator('tr[data-name=web] [data-state=running]').waitFor()
})

test('a volume is attached', async () => {
  await open('volumes', 'data')
  await tabTo('More for data')
  await page.keyboard.press('Enter')
  await page.getByRole('menuitem', { name: 'Attach' }).waitFor()
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  await page.keyboard.type('web') // typing chooses an option
  await tabTo('Attach')
  await page.keyboard.press('Enter')
  await page.locator('tr[data-name=data]').getByRole('link', { name: 'web' }).waitFor()
  await closed()
})

test('a VM is cloned', async () => {
  await server.cli('stop', 'web', '--force')
  await open('vms', 'web')
  await tabTo('More for web')
  await page.keyboard.press('Enter')
  await page.getByRole('menuitem').first().waitFor()
  await downTo('Clone …')
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  await page.keyboard.type('copy')
  await page.keyboard.press('Enter')
  await closed()
  await until(
    'it is a copy',
    async () =>
      (await server.api(page, 'GET', `${PROJECT}/volumes/copy-root`)).status.state === 'ready',
  )
})

test('an image is uploaded', async () => {
  // Subscribe early: the browser enables file chooser events asynchronously, and a key press could come first.
  const choosing = page.waitForEvent('filechooser')
  await open('images', 'tiny')
  await tabTo('Upload')
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  await page.locator('input[type=file]:focus').waitFor({ state: 'attached' })
  await page.keyboard.press('Space')
  const chooser = await choosing
  await chooser.setFiles({
    name: 'by-key.raw',
    mimeType: 'application/octet-stream',
    buffer: diskContent(),
  })
  await tabTo('Upload')
  await page.keyboard.press('Enter')
  await page.locator('tr[data-name="by-key"] [data-state=ready]').waitFor()
  await closed()
})

test('VMs are selected and deleted after a typed confirmation', async () => {
  await open('vms', 'copy')
  await page.keyboard.press('j')
  await page.locator('tr[data-current]').waitFor()
  await page.keyboard.press('x')
  await page.keyboard.press('j')
  await page.keyboard.press('x')
  await page.getByText('2 selected').waitFor()
  await tabTo('Delete')
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  assert.equal(await focused(), 'Cancel')
  await page.getByRole('dialog').getByText('web-root').waitFor()
  await page.keyboard.press('Shift+Tab')
  await page.keyboard.type('delete 2')
  await tabTo('Delete')
  await page.keyboard.press('Enter')
  await until(
    'both are gone',
    async () => (await server.api(page, 'GET', `${PROJECT}/vms`)).items.length === 0,
  )
})
