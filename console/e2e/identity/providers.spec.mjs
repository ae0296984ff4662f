// Managing an identity provider on its page, with each step verified by a sign-in.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditVariants } from '../support/audit.mjs'
import { CLIENT, SECRET, signIn } from '../support/providers/client.mjs'
import { startOidc } from '../support/providers/oidc.mjs'
import { rowAction, navigate, TestServer } from '../support/server.mjs'

let server, staff, page, dialog
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  staff = await startOidc(server, 'staff')
  page = await server.newPage({
    bypassCSP: true,
    permissions: ['clipboard-read', 'clipboard-write'],
  })
  dialog = page.getByRole('dialog')
})
after(() => Promise.all([server, staff].map((item) => item?.end())))
afterEach(() => server.checkConsoleErrors())

const button = (name, within = page) => within.getByRole('button', { name, exact: true }).first()

async function fill(opener, fields) {
  await button(opener).click()
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value)
}

async function submit(name) {
  await button(name, dialog).click()
  await dialog.waitFor({ state: 'detached' })
}

test('a new provider shows its redirect URI, and its groups are granted roles', async () => {
  await navigate(page, 'Users and access', 'Identity providers')
  await fill('Create an identity provider', {
    Name: 'staff',
    Issuer: staff.issuer,
    'Client ID': CLIENT,
    'Client secret': 'wrong',
    'Groups claim': 'teams',
  })
  assert.deepEqual(await auditVariants(page, 'provider-form'), [])
  await submit('Create')
  await button(`Copy ${server.base}/signin/staff`).click()
  await button('Copied').waitFor()
  assert.equal(
    await page.evaluate(() => navigator.clipboard.readText()),
    `${server.base}/signin/staff`,
  )
  await fill('Grant a role', { Group: 'dev' })
  await submit('Grant')
  await page.getByText('dev: member in project default').waitFor()
  assert.deepEqual(await auditVariants(page, 'providers'), [])
})

test('the secret, claim and scopes are changed; an empty secret field keeps the secret', async () => {
  assert.match((await signIn(server, 'staff', 'ana')).detail, /invalid_client/)
  await fill('Change', { 'Client secret': SECRET })
  await submit('Save')
  assert.match((await signIn(server, 'staff', 'ana')).detail, /none of your groups/)
  await fill('Change', { 'Groups claim': '', 'Additional scopes': 'groups' })
  await submit('Save')
  assert.equal((await signIn(server, 'staff', 'ana')).user, 'ana')
})

test('a concurrent change is shown and not overwritten', async () => {
  server.expectedErrors = [/status of 412/]
  await fill('Change', { 'Client ID': 'mine' })
  await server.cli('role', 'grant', 'admin', '--group', 'ops', '--provider', 'staff', '--system')
  await page.getByText('ops: admin in the whole system').waitFor()
  await button('Save').click()
  await dialog.locator('[data-code=precondition_failed]').waitFor()
  await submit('Cancel')
})

test('its users are not invited, and have no password to reset', async () => {
  await navigate(page, 'Users and access')
  await page.getByRole('row', { name: /ana.*by staff.*enabled/i }).waitFor()
  const box = await button('More for ana').boundingBox()
  const table = await page.locator('[data-table]').boundingBox()
  assert.ok(box.x + box.width <= table.x + table.width, 'the row menu is clipped')
  await button('More for ana').click()
  await page.getByRole('menuitem', { name: 'Disable' }).waitFor()
  assert.equal(await page.getByRole('menuitem', { name: 'Reset password' }).count(), 0)
  await page.goBack()
})

test('a role is revoked from only one group', async () => {
  await button('Revoke dev: member in project default').click()
  await submit('Revoke')
  assert.deepEqual((await server.list('provider'))[0].spec.roles, [{ group: 'ops', role: 'admin' }])
  assert.deepEqual(await server.list('grant'), [])
})

test('a provider is deleted only if deleting its users is confirmed', async () => {
  await rowAction(page, 'staff', 'Delete')
  await dialog.getByText('user ana').waitFor()
  assert.ok(await button('Delete', dialog).isDisabled())
  await dialog.getByLabel('Also delete its users').check()
  await submit('Delete')
  await page.getByText('No identity providers').waitFor()
  assert.deepEqual(await server.list('user'), [])
})
