// A VMware VM is reviewed without its disk, and then imported.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { diskContent, navigate, saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const VMX = `config.version = "8"
displayName = "Old DB"
memSize = "256"
scsi0.present = "TRUE"
scsi0:0.present = "TRUE"
scsi0:0.fileName = "db.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.addressType = "static"
ethernet0.address = "00:50:56:01:02:03"
`
const file = (name, content) => ({
  name,
  mimeType: 'application/octet-stream',
  buffer: Buffer.from(content),
})

test('the plan is shown before any disk is chosen, and the VM keeps its MAC address', async () => {
  await navigate(page, 'VMs')
  await page.getByRole('button', { name: 'Import a VM' }).click()
  await page.getByRole('link', { name: 'review its hardware first' }).click()
  const [files, button] = [
    page.getByLabel('Files', { exact: true }),
    page.getByRole('button', { name: 'Import', exact: true }),
  ]
  await files.setInputFiles(file('db.vmx', VMX))
  await page.getByRole('table', { name: 'Changes' }).getByText('vmxnet3 → e1000e').waitFor()
  assert.ok(await button.isDisabled())
  await saveScreenshot(page, 'import')

  await files.setInputFiles([file('db.vmx', VMX), file('db.vmdk', diskContent())])
  await button.click()
  await page.getByText(/but should be vmdk/).waitFor()
  await page.getByLabel('Accept disks of any format and size').check()
  server.expectedErrors = [/409/]
  await button.click()
  await page.waitForURL(/\/vms\/old-db$/)
  const [{ spec }] = await server.list('vm')
  const volume = (await server.list('volume')).find(
    ({ meta }) => meta.name === spec.disks[0].volume,
  )
  assert.deepEqual(
    [spec.disks[0].bus, volume.spec.image, spec.nics[0].mac],
    ['sata', 'old-db-root', '00:50:56:01:02:03'],
  )
})

test('a second import after a deletion uploads its disk under another name', async () => {
  await navigate(page, 'Import', 'Import files')
  await page.getByLabel('Files', { exact: true }).waitFor()
  await server.cli('delete', 'old-db', '--yes')
  const disk = Buffer.concat([diskContent(), diskContent()])
  await page
    .getByLabel('Files', { exact: true })
    .setInputFiles([file('db.vmx', VMX), file('db.vmdk', disk)])
  await page.getByLabel('Accept disks of any format and size').check()
  await page.getByRole('button', { name: 'Import', exact: true }).click()
  await page.waitForURL(/\/vms\/old-db$/)
  const images = (await server.list('volume')).map(({ spec }) => spec.image)
  assert.deepEqual(images, ['old-db-root-2'])
})
