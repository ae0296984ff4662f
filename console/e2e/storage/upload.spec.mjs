// Interrupted uploads resume from their offset. Uses a real host, because simulated hosts keep no files.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import path from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { until, TestServer } from '../support/server.mjs'

const SIZE = 48 << 20
/** Bytes per second, slow enough to interrupt the upload. */
const SLOW = 6 << 20

let server
let page
let file
before(async () => {
  server = await TestServer.start({ hosts: 0 })
  page = await server.newPage()
  const disk = Buffer.alloc(SIZE, 0x5a)
  disk.writeUInt16LE(0xaa55, 510)
  file = path.join(server.data, 'long.raw')
  await writeFile(file, disk)
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

async function throttle(bytesPerSecond) {
  const session = await page.context().newCDPSession(page)
  await session.send('Network.enable')
  await session.send('Network.emulateNetworkConditions', {
    offline: false,
    latency: 0,
    downloadThroughput: -1,
    uploadThroughput: bytesPerSecond,
  })
}

const content = (name) => `/v1/projects/default/images/${name}/content`
const uploadedBytes = async (name) => (await server.api(page, 'GET', content(name))).offset
const waitForPartialUpload = (name) =>
  until('a part has arrived', async () => (await uploadedBytes(name)) > 1 << 20)

/** Records the start offset of each upload request. */
function offsets(name) {
  const seen = []
  page.on('request', (request) => {
    if (request.method() === 'PUT' && request.url().endsWith(content(name)))
      seen.push(Number(request.headers()['upload-offset']))
  })
  return seen
}

async function send(name) {
  await page.goto(`${server.base}/p/default/images`)
  await page.getByRole('button', { name: 'Upload' }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('File').setInputFiles(file)
  await dialog.getByLabel(/\bname\b/i).fill(name)
  await dialog.getByRole('button', { name: 'Upload' }).click()
}

async function assertComplete(name) {
  await page.locator(`tr[data-name=${name}] [data-state=ready]`).waitFor()
  const { status } = await server.api(page, 'GET', `/v1/projects/default/images/${name}`)
  assert.equal(status.content.size, SIZE)
}

test('an upload resumes after the server is killed and restarted', async () => {
  server.expectedErrors = [/Failed to load resource|ERR_|status of/]
  const startOffsets = offsets('over-restart')
  await throttle(SLOW)
  await send('over-restart')
  await waitForPartialUpload('over-restart')
  await server.stopServer('SIGKILL')
  await page
    .getByRole('dialog')
    .getByText(/retrying automatically/)
    .waitFor()
  await server.startServer()
  await throttle(-1)
  await assertComplete('over-restart')
  assert.equal(startOffsets[0], 0)
  assert.ok(startOffsets.at(-1) > 0, startOffsets.join())
})

test('an upload resumes after a reload when the same file is chosen again', async () => {
  server.expectedErrors = [/status of 409/]
  const startOffsets = offsets('over-reload')
  await throttle(SLOW)
  await send('over-reload')
  await waitForPartialUpload('over-reload')
  await page.reload()
  await throttle(-1)
  await send('over-reload')
  await assertComplete('over-reload')
  assert.equal(startOffsets[0], 0)
  assert.ok(startOffsets.at(-1) > 0, startOffsets.join())
})
