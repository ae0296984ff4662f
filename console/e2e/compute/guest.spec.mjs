// Guest access: serial console, screen and logs.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.image(page)
  await server.cli('launch', 'tiny', 'hello', '--no-ssh-key')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

/** A simulated guest's output for `uname -a`. */
const UNAME_OUTPUT = 'x86_64 GNU/Linux'
const terminal = () => page.locator('.xterm-rows')

test('the serial console sends input to the guest and shows its output', async () => {
  await page.goto(`${server.base}/p/default/vms/hello/serial`)
  await page.getByText('connected', { exact: true }).waitFor()
  await page.locator('.xterm-helper-textarea').focus()
  await page.keyboard.type('uname -a\n')
  await until('the guest answers', async () =>
    (await terminal().innerText()).includes(UNAME_OUTPUT),
  )
  await saveScreenshot(page, 'serial')
})

test('keyboard shortcuts are disabled while the guest has the focus', async () => {
  await page.keyboard.type('?gv')
  await page.keyboard.press('Escape')
  assert.equal(await page.getByRole('dialog').count(), 0)
  assert.ok(page.url().endsWith('/serial'))
})

test('a reopened serial console replays earlier output', async () => {
  await page.goto(`${server.base}/p/default/vms/hello/serial`)
  await until('the replay is shown', async () =>
    (await terminal().innerText()).includes(UNAME_OUTPUT),
  )
})

test('the serial console reconnects after the VM is stopped and started', async () => {
  await server.cli('stop', 'hello')
  await page.getByText('it is stopped').waitFor()
  await server.cli('start', 'hello')
  await page.getByText('connected', { exact: true }).waitFor()
})

test('the screen shows a picture', async () => {
  server.expectedErrors = [/willReadFrequently/] // caused by this test reading the canvas
  await page.goto(`${server.base}/p/default/vms/hello/screen`)
  await page.getByText('connected', { exact: true }).waitFor()
  const canvas = page.getByRole('region', { name: 'Screen of hello' }).locator('canvas').first()
  await until('the canvas has colours', () =>
    canvas.evaluate((element) => {
      const { data } = element.getContext('2d').getImageData(0, 0, element.width, element.height)
      return new Set(new Uint32Array(data.buffer)).size > 2
    }),
  )
  await page.getByRole('button', { name: 'Send keys' }).click()
  const sent = page.waitForResponse('**/keys')
  await page.getByRole('menuitem', { name: 'Ctrl-Alt-F2' }).click()
  assert.ok((await sent).ok())
  await saveScreenshot(page, 'screen')
})

/** Records the key events that the page sends over RFB, as X11 keysyms. */
function keysSent(page) {
  const keys = []
  page.on('websocket', (socket) =>
    socket.on('framesent', ({ payload }) => {
      if (typeof payload === 'string') return
      // Each key event, plain (4) or extended with a scan code (255), is a separate message.
      if (payload[0] === 4 && payload.length === 8)
        keys.push(`${payload.readUInt32BE(4).toString(16)} ${payload[1] ? 'down' : 'up'}`)
      if (payload[0] === 255 && payload[1] === 0 && payload.length === 12)
        keys.push(
          `${payload.readUInt32BE(4).toString(16)} ${payload.readUInt16BE(2) ? 'down' : 'up'}`,
        )
    }),
  )
  return keys
}

test('text is typed into the guest with the chosen keyboard layout, which is remembered', async () => {
  const keys = keysSent(page)
  await page.goto(`${server.base}/p/default/vms/hello/screen`)
  await page.getByText('connected', { exact: true }).waitFor()
  await page.getByRole('button', { name: 'Type text' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Text').fill('π')
  await dialog.getByText('This layout cannot type π').waitFor()
  assert.ok(await dialog.getByRole('button', { name: 'Type', exact: true }).isDisabled())
  await dialog.getByLabel('Text').fill('Z@')
  await dialog.getByLabel('Keyboard layout').selectOption('de')
  await dialog.getByLabel('Press Enter after it').check()
  await saveScreenshot(page, 'type-text')
  await dialog.getByRole('button', { name: 'Type', exact: true }).click()
  await until('the dialog is closed', async () => (await page.getByRole('dialog').count()) === 0)
  assert.deepEqual(keys.slice(-10), [
    'ffe1 down',
    '5a down',
    '5a up',
    'ffe1 up',
    'fe03 down',
    '40 down',
    '40 up',
    'fe03 up',
    'ff0d down',
    'ff0d up',
  ])
  await page.reload()
  await page.getByText('connected', { exact: true }).waitFor()
  await page.getByRole('button', { name: 'Type text' }).click()
  assert.equal(await dialog.getByLabel('Keyboard layout').inputValue(), 'de')
  await dialog.getByRole('button', { name: 'Cancel' }).click()
})

test('the screen is scaled to fit or shown at its native size', async () => {
  await page.goto(`${server.base}/p/default/vms/hello/screen`)
  await page.getByText('connected', { exact: true }).waitFor()
  const canvas = page.getByRole('region', { name: 'Screen of hello' }).locator('canvas').first()
  const shown = () =>
    canvas.evaluate((element) => ({
      wide: element.getBoundingClientRect().width,
      real: element.width,
    }))
  await page.getByLabel('Scale to fit').uncheck()
  await until('the canvas has its native size', async () => {
    const { wide, real } = await shown()
    return real > 0 && wide === real
  })
  // Smaller than the guest's screen, so that scaling has an effect.
  await page.setViewportSize({ width: 700, height: 600 })
  await page.getByLabel('Scale to fit').check()
  await until('it fits into its box', () =>
    canvas.evaluate((element) => {
      const box = element.closest('[role=region]').getBoundingClientRect()
      const { width, height } = element.getBoundingClientRect()
      return width !== element.width && width <= box.width + 1 && height <= box.height + 1
    }),
  )
  await page.setViewportSize({ width: 1280, height: 800 })
  await page.reload()
  assert.ok(await page.getByLabel('Scale to fit').isChecked(), 'the choice is kept')
})

test('the log is read, searched and downloaded', async () => {
  await page.goto(`${server.base}/p/default/vms/hello/logs`)
  const log = page.getByRole('log')
  await until('the log has text', async () => (await log.innerText()).includes(UNAME_OUTPUT))
  await page.getByLabel('Search the log').fill('no such words')
  await page.getByText('No lines contain').waitFor()
  await page.getByLabel('Search the log').fill('')
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByText('Download').click(),
  ])
  assert.equal(download.suggestedFilename(), 'hello-serial.log')
  await page.getByRole('radio', { name: 'Agent' }).click()
  await until('the agent log shows the start', async () =>
    (await log.innerText()).includes('running'),
  )
})
