// The console works under a path behind a reverse proxy that serves nothing else.
import assert from 'node:assert/strict'
import http from 'node:http'
import net from 'node:net'
import { after, afterEach, before, test } from 'node:test'
import { diskContent, freeAddress, navigate, TestServer } from '../support/server.mjs'

let server
let page
let base
const listen = await freeAddress()
const outside = []
const proxy = http.createServer((request, response) => {
  if (!request.url.startsWith('/nova/')) {
    outside.push(request.url)
    return response.writeHead(404).end()
  }
  const { method, headers, url } = request
  const upstream = http.request(`http://${listen}${url.slice('/nova'.length)}`, { method, headers })
  upstream.on('response', (answer) => {
    response.writeHead(answer.statusCode, answer.headers).flushHeaders()
    answer.on('error', () => response.destroy()).pipe(response)
  })
  upstream.on('error', () => response.destroy())
  response.on('close', () => upstream.destroy())
  request.pipe(upstream)
})
proxy.on('upgrade', (request, socket) => {
  if (!request.url.startsWith('/nova/')) outside.push(request.url)
  const upstream = net.connect(listen.split(':')[1], '127.0.0.1')
  const headers = Object.entries(request.headers).map((pair) => pair.join(': '))
  upstream.write([`GET ${request.url} HTTP/1.1`, ...headers, '', ''].join('\r\n'))
  for (const each of [socket, upstream]) each.on('error', () => each.destroy())
  socket.pipe(upstream).pipe(socket)
})

before(async () => {
  await new Promise((resolve) => proxy.listen(0, '127.0.0.1', resolve))
  base = `http://127.0.0.1:${proxy.address().port}/nova`
  server = await TestServer.start({ hosts: 1, listen, settings: `[api]\npublic_url = "${base}"\n` })
  page = await server.newPage()
})
after(async () => {
  await server?.end()
  proxy.close().closeAllConnections()
})
afterEach(() => {
  server.checkConsoleErrors()
  assert.deepEqual(outside, [])
})

test('an image is uploaded and launched, and its console and log are reached', async () => {
  assert.equal(page.url(), `${base}/p/default`)
  await page.getByRole('banner').getByRole('link', { name: 'Launch' }).click()
  await page.getByRole('button', { name: 'Upload an ISO or image' }).click()
  const file = { name: 'tiny.raw', mimeType: 'application/octet-stream', buffer: diskContent() }
  await page.getByRole('dialog').locator('input[type=file]').setInputFiles(file)
  await page.getByRole('button', { name: 'Upload', exact: true }).click()
  await page.getByRole('button', { name: 'Launch tiny-1' }).click()
  await page.getByRole('main').locator('[data-state=running]').first().waitFor()
  await page.goto(`${base}/p/default/vms/tiny-1/screen`)
  await page.getByText('connected', { exact: true }).waitFor()
  await page.getByRole('link', { name: 'Logs' }).click()
  const download = page.waitForEvent('download')
  await page.getByRole('link', { name: 'Download' }).click()
  assert.equal(await (await download).failure(), null)
  await page.keyboard.press('Escape')
  await page.waitForURL(`${base}/p/default/vms`)
  await navigate(page, 'Nodes')
  await page.reload()
  await page.locator('tr[data-name=n1]').waitFor()
})
