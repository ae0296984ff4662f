// The container form, and the parts of the VM page that a container lacks. The engine's socket does not exist, so nothing runs.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, saveScreenshot, TestServer, until } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({
    hosts: 0,
    settings:
      '[qemu]\nenabled = false\n[containers]\ncontainerd = "/nonexistent/containerd.sock"\n',
  })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const read = () => server.api(page, 'GET', '/v1/projects/default/vms/web')

test('the form creates a container and shows the same command line', async () => {
  await page.goto(`${server.base}/p/default/vms`)
  await page.getByRole('button', { name: 'Run a container' }).click()
  const dialog = page.getByRole('dialog')
  // The test's own server, which is no registry.
  const image = `${new URL(server.base).host}/web`
  const fields = {
    Image: image,
    Name: 'web',
    Environment: 'GREETING=hello world',
    'Volume name': 'data',
    Path: '/srv',
    Size: '64MiB',
    Command: 'serve\n--verbose',
  }
  await dialog.getByRole('button', { name: 'Add a volume' }).click()
  for (const [label, value] of Object.entries(fields))
    await dialog.getByLabel(label, { exact: true }).fill(value)
  assert.match(
    (await dialog.innerText()).replace(/[\s\\]+/g, ' '),
    /--env 'GREETING=hello world' --mount data:\/srv:64MiB -- serve --verbose/,
  )
  await saveScreenshot(page, 'container-form')
  await dialog.getByRole('button', { name: 'Run', exact: true }).click()
  await page.getByRole('navigation', { name: 'VM' }).waitFor()
  assert.deepEqual((await read()).spec.container, {
    image: `${image}:latest`,
    command: ['serve', '--verbose'],
    env: ['GREETING=hello world'],
    mounts: [{ disk: 'data', path: '/srv' }],
  })
})

test('what the driver lacks is hidden', async () => {
  await page.goto(`${server.base}/p/default/vms/web/hardware`)
  await page.getByText('data at /srv').waitFor()
  assert.deepEqual(
    await page.getByRole('navigation', { name: 'VM' }).getByRole('link').allInnerTexts(),
    ['Overview', 'Hardware', 'Placement', 'Logs', 'Events', 'Spec'],
  )
  await page.getByRole('button', { name: 'More for web', exact: true }).click()
  await page.getByRole('menuitem', { name: 'Rename' }).waitFor()
  assert.equal(
    await page.getByRole('menuitem', { name: /snapshot|Clone|Migrate|Export/ }).count(),
    0,
  )
  await saveScreenshot(page, 'container-hardware')
  await page.keyboard.press('Escape')
})

test('editing the environment leaves the other settings alone', async () => {
  await page.getByRole('button', { name: 'Edit container' }).click()
  await page.getByLabel('Environment').fill('A=1')
  await page.getByRole('form', { name: 'Container' }).getByRole('button', { name: 'Save' }).click()
  await until('the change is stored', async () => (await read()).spec.container.env[0] === 'A=1')
  assert.deepEqual((await read()).spec.container.command, ['serve', '--verbose'])
})

test("a container's volume has no I/O limits", async () => {
  await page.goto(`${server.base}/p/default/volumes`)
  await rowAction(page, 'web-data', 'Resize')
  await page.getByLabel('Size', { exact: true }).waitFor()
  await page.getByLabel('IOPS limit').waitFor({ state: 'hidden' })
})
