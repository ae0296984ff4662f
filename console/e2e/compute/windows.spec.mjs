// The settings of Windows guests.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.cli(
    'create',
    'dc',
    '--disk',
    '1GiB',
    '--preset',
    'windows',
    '--firmware',
    'uefi-secure',
    '--hardware-version',
    '1',
  )
  await page.goto(`${server.base}/p/default/vms/dc/hardware`)
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

/** Edits a section of the hardware tab, and returns the new spec. */
async function edit(section, fill) {
  const button = page.getByRole('button', { name: `Edit ${section}` })
  await button.click()
  await fill()
  await saveScreenshot(page, section.replace(' ', '-'))
  await page.getByRole('button', { name: 'Save' }).click()

  await button.waitFor()
  return JSON.parse(await server.cli('show', 'dc', '-o', 'json')).spec
}

test('the hardware version is raised', async () => {
  const spec = await edit('machine', () => page.getByLabel('Hardware version').selectOption('2'))
  assert.equal(spec.hardware_version, 2)
})

test('the enrollment of certificates warns about BitLocker', async () => {
  const spec = await edit('secure boot', async () => {
    await page.getByText('BitLocker will ask').waitFor()
    await page.getByLabel('certificates of 2023').check()
  })
  assert.equal(spec.enroll_certificates, true)
})

test('an answer file is stored and removed', async () => {
  const stored = await edit('answer file', () => page.getByLabel('XML').fill('<unattend/>'))
  assert.deepEqual(stored.unattend, { set: true })

  const removed = await edit('answer file', () => page.getByLabel('Remove the answer').check())
  assert.equal(removed.unattend, undefined)
})
