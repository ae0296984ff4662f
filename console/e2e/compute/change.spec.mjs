// Changing a VM through the hardware sections and the YAML editor.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { rowAction, saveScreenshot, until, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
  await server.image(page)
  await server.cli('launch', 'tiny', 'web', '--no-ssh-key', '--label', 'tier=web')
  await server.cli('stop', 'web')
  await server.cli('volume', 'create', 'data', '--size', '1GiB')
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const read = () => server.api(page, 'GET', '/v1/projects/default/vms/web')
const section = (name) => page.getByRole('form', { name })
const open = async (tab) => {
  await page.goto(`${server.base}/p/default/vms/web/${tab}`)
  await page.getByRole('navigation', { name: 'VM' }).waitFor()
}

test('CPUs and memory are changed in place, by keyboard alone', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory', disabled: false }).focus()
  await page.keyboard.press('Enter')
  await page.keyboard.press('ControlOrMeta+a')
  await page.keyboard.type('3')
  await page.keyboard.press('Tab')
  await page.keyboard.press('ControlOrMeta+a')
  await page.keyboard.type('1536MiB')
  await page.keyboard.press('Enter')
  await page.getByText('1.5 GiB', { exact: true }).waitFor()
  assert.deepEqual([(await read()).spec.cpus, (await read()).spec.memory], [3, 1536 * 2 ** 20])
  assert.equal(await page.evaluate(() => document.activeElement?.ariaLabel), 'Edit cpu and memory')
})

test('Esc discards a change and stays on the page', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByLabel('CPUs').fill('7')
  await page.keyboard.press('Escape')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).waitFor()
  assert.ok(page.url().endsWith('/hardware'), page.url())
  assert.equal((await read()).spec.cpus, 3)
})

test('a validation error is shown at its field', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByRole('textbox', { name: 'Memory' }).fill('much')
  await page.keyboard.press('Enter')
  await section('CPU and memory').getByRole('alert').getByText('“much” is not a size').waitFor()
  assert.equal(
    await page.getByRole('textbox', { name: 'Memory' }).getAttribute('aria-invalid'),
    'true',
  )
})

test('NICs and their ports are changed, and another is added', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Edit network' }).click()
  const form = section('Network')
  await form.getByLabel('Ports').fill('18081:80 18082:22')
  await form.getByRole('button', { name: 'Add a NIC' }).click()
  await form.getByLabel('Ports').nth(1).fill('18083:443/udp')
  await form.getByRole('button', { name: 'Save' }).click()
  await page.getByText('ports 18083:443/udp').waitFor()
  const ports = (await read()).spec.nics.map((nic) =>
    nic.ports.map((port) => `${port.host}:${port.guest}/${port.protocol}`),
  )
  assert.deepEqual(ports, [['18081:80/tcp', '18082:22/tcp'], ['18083:443/udp']])
})

test('the restart policy is changed', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Edit high availability and restart' }).click()
  await page.getByLabel('Restart policy').selectOption('never')
  await section('Restart').getByRole('button', { name: 'Save' }).click()
  await page.getByText('Never', { exact: true }).waitFor()
  assert.equal((await read()).spec.restart, 'never')
})

test('a volume is attached and detached', async () => {
  await open('hardware')
  await page.getByRole('button', { name: 'Attach a volume' }).click()
  await page.getByLabel('Volume', { exact: true }).selectOption('data')
  await page.getByRole('dialog').getByRole('button', { name: 'Attach' }).click()
  await page.getByRole('button', { name: 'More for data' }).waitFor()
  await saveScreenshot(page, 'hardware')
  await rowAction(page, 'data', 'Detach')
  await until('it is detached', async () => (await read()).spec.disks.length === 1)
})

test('a conflicting change is reported and can be reapplied', async () => {
  server.expectedErrors = [/status of 412/]
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByLabel('CPUs').fill('2')
  await server.api(page, 'PATCH', '/v1/projects/default/vms/web', {
    meta: { labels: { by: 'other' } },
  })
  await page.getByText('by=other').waitFor()
  await page.keyboard.press('Enter')
  await page.getByText('has changed').waitFor()
  assert.equal((await read()).spec.cpus, 3)
  await page.getByRole('button', { name: 'Reapply my change' }).click()
  await section('CPU and memory').getByRole('button', { name: 'Save' }).click()
  await until('both changes are saved', async () => {
    const { meta, spec } = await read()
    return spec.cpus === 2 && meta.labels.by === 'other'
  })
})

const text = () => page.getByLabel('Spec of web')

test('the spec is edited as YAML; the difference is shown before it is saved', async () => {
  await open('spec')
  const before = await text().inputValue()
  await text().fill(before.replace('tier: web', 'tier: front').replace('cpus: 2', 'cpus: 1'))
  await page.getByRole('button', { name: 'Review and save' }).click()
  const difference = page.getByRole('list', { name: 'Diff' })
  const marked = (await difference.getByRole('listitem').allInnerTexts()).map((item) =>
    item.replace(/\s+/g, ' ').trim(),
  )
  for (const part of [
    'removed: tier: web',
    'added: tier: front',
    'removed: cpus: 2',
    'added: cpus: 1',
  ])
    assert.ok(
      marked.some((item) => item.includes(part)),
      `${part} in ${marked.join(' | ')}`,
    )
  await saveScreenshot(page, 'spec-review')
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await until('it is saved', async () => (await read()).spec.cpus === 1)
  assert.equal((await read()).meta.labels.tier, 'front')
  await page.getByText('Labels, annotations and spec').waitFor()
})

test('invalid YAML is reported with its line number', async () => {
  await open('spec')
  await text().fill('meta: {}\nspec:\n  cpus: [1')
  await page.getByText(/^Line \d/).waitFor()
  assert.ok(await page.getByRole('button', { name: 'Review and save' }).isDisabled())
  await page.getByRole('button', { name: 'Discard' }).click()
})

test('a server error names the field and keeps the text', async () => {
  server.expectedErrors = [/status of 4\d\d/]
  await open('spec')
  await text().fill((await text().inputValue()).replace('cpus: 1', 'cpus: 0'))
  await page.getByRole('button', { name: 'Review and save' }).click()
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await page.getByRole('main').getByRole('alert').getByText('spec.cpus').first().waitFor()
  assert.match(await text().inputValue(), /cpus: 0/)
  await page.getByRole('button', { name: 'Discard' }).click()
})

test('unsaved text survives a tab change and a reload', async () => {
  await open('spec')
  await text().fill((await text().inputValue()).replace('tier: front', 'tier: kept'))
  await page.getByRole('link', { name: 'Events' }).last().click()
  await page.getByRole('navigation', { name: 'VM' }).getByRole('link', { name: 'Spec' }).click()
  assert.match(await text().inputValue(), /tier: kept/)
  await page.reload()
  assert.match(await text().inputValue(), /tier: kept/)
})

test('a concurrent update is reported and the edits are reapplied on top of it', async () => {
  await open('spec')
  assert.match(await text().inputValue(), /tier: kept/)
  await server.api(page, 'PATCH', '/v1/projects/default/vms/web', { spec: { cpus: 4 } })
  await page.getByText('This object changed while you were editing').waitFor()
  assert.ok(await page.getByRole('button', { name: 'Review and save' }).isDisabled())
  await saveScreenshot(page, 'spec-overtaken')
  await page.getByRole('button', { name: 'Reapply my changes' }).click()
  assert.match(await text().inputValue(), /cpus: 4/)
  await page.getByRole('button', { name: 'Review and save' }).click()
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await until('both changes are saved', async () => {
    const { meta, spec } = await read()
    return spec.cpus === 4 && meta.labels.tier === 'kept'
  })
})

test('a change that needs a restart is shown as pending and can be reverted', async () => {
  const { cpus } = (await read()).spec
  // More CPUs than the guest has slots for need a restart.
  await server.cli('set', 'web', '--max-cpus', String(cpus))
  await server.cli('start', 'web')
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByLabel('CPUs').fill(String(cpus + 1))
  await page.keyboard.press('Enter')
  const pending = page.getByRole('region', { name: 'Needs restart' })
  await pending
    .getByText(`CPUs ${cpus} → ${cpus + 1}`)
    .first()
    .waitFor()
  await saveScreenshot(page, 'pending')
  await pending.getByRole('button', { name: 'Revert' }).click()
  await until('the change is reverted', async () => (await read()).spec.cpus === cpus)
  await until('nothing is pending', async () => (await pending.count()) === 0)
})

test('a restart applies pending changes', async () => {
  const before = await read()
  await open('hardware')
  await page.getByRole('button', { name: 'Edit cpu and memory' }).click()
  await page.getByLabel('CPUs').fill(String(before.spec.cpus + 1))
  await page.keyboard.press('Enter')
  const pending = page.getByRole('region', { name: 'Needs restart' })
  await pending.getByRole('button', { name: 'Restart' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Restart', exact: true }).click()
  await until('nothing is pending', async () => (await pending.count()) === 0)
  await until('the guest has restarted', async () => {
    const { spec, status } = await read()
    return (
      status.state === 'running' &&
      status.runtime.started > before.status.runtime.started &&
      spec.cpus === before.spec.cpus + 1
    )
  })
})

test('firmware, a CD-ROM drive and the boot order are changed', async () => {
  await server.cli('stop', 'web')
  await open('hardware')
  await page.getByRole('button', { name: 'Edit machine' }).click()
  await page.getByLabel('Firmware').selectOption('uefi')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('UEFI', { exact: true }).waitFor()
  await page.getByRole('button', { name: 'Edit cd-rom' }).click()
  await page.getByRole('button', { name: 'Add a drive' }).click()
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('root, then cd0').waitFor()
  await page.getByRole('button', { name: 'Edit boot order' }).click()
  await page.getByRole('button', { name: 'Move cd0 up' }).click()
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('cd0, then root').waitFor()
  const { spec } = await read()
  assert.deepEqual(
    [spec.firmware, spec.cdroms, spec.boot],
    ['uefi', [{ name: 'cd0' }], ['cd0', 'root']],
  )
})

test('notes are kept, and a protected VM is deleted only by its typed name', async () => {
  await page.goto(`${server.base}/p/default/vms/web`)
  await page.getByRole('button', { name: 'Edit notes' }).click()
  await page.getByLabel('Text').fill('ask before touching')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('ask before touching').waitFor()
  const more = page.getByRole('button', { name: 'More for web' })
  await more.click()
  await page.getByRole('menuitem', { name: 'Protect' }).click()
  await until('it is protected', async () => (await read()).spec.protected === true)
  await more.click()
  await page.getByRole('menuitem', { name: /^Delete/ }).click()
  const dialog = page.getByRole('dialog')
  await dialog.getByText('is protected against deletion').waitFor()
  await dialog.getByLabel('Type “web” to confirm').fill('we')
  assert.ok(await dialog.getByRole('button', { name: 'Delete' }).isDisabled())
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  await more.click()
  await page.getByRole('menuitem', { name: 'Unprotect' }).click()
  await until('it is not protected', async () => (await read()).spec.protected === false)
  await server.cli('set', 'web', '--protected', 'true')
  await more.click()
  await page.getByRole('menuitem', { name: /^Delete/ }).click()
  await dialog.getByLabel('Type “web” to confirm').fill('web')
  await dialog.getByRole('button', { name: 'Delete' }).click()
  await page.waitForURL('**/vms')
})
