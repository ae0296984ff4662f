// The life of a provider on its page, each step proven by a sign-in.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditLooks } from '../support/audit.mjs'
import { CLIENT, SECRET, signIn } from '../support/providers/client.mjs'
import { startOidc } from '../support/providers/oidc.mjs'
import { navigate, World } from '../support/world.mjs'

let world, staff, page, dialog
before(async () => {
  world = await World.start({ hosts: 1 })
  staff = await startOidc(world, 'staff')
  page = await world.visitor({ bypassCSP: true, permissions: ['clipboard-read', 'clipboard-write'] })
  dialog = page.getByRole('dialog')
})
after(() => Promise.all([world, staff].map((each) => each?.end())))
afterEach(() => world.checkComplaints())

const button = (name, within = page) => within.getByRole('button', { name, exact: true }).first()

async function fill(opener, fields) {
  await button(opener).click()
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value)
}

async function submit(name) {
  await button(name, dialog).click()
  await dialog.waitFor({ state: 'detached' })
}

test('a new provider says what to register, and its groups are given roles', async () => {
  await navigate(page, 'Users and access', 'Identity providers')
  await fill('Create an identity provider', { Name: 'staff', Issuer: staff.issuer, 'Client ID': CLIENT, 'Client secret': 'wrong', 'Groups claim': 'teams' })
  assert.deepEqual(await auditLooks(page, 'provider-form'), [])
  await submit('Create')
  await button(`Copy ${world.base}/signin/staff`).click()
  await button('Copied').waitFor()
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), `${world.base}/signin/staff`)
  await fill('Grant a role', { Group: 'dev' })
  await submit('Grant')
  await page.getByText('dev: member in project default').waitFor()
  assert.deepEqual(await auditLooks(page, 'providers'), [])
})

test('secret, claim and scopes are changed; a secret that is not typed stays', async () => {
  assert.match((await signIn(world, 'staff', 'ana')).detail, /invalid_client/)
  await fill('Change', { 'Client secret': SECRET })
  await submit('Save')
  assert.match((await signIn(world, 'staff', 'ana')).detail, /none of your groups/)
  await fill('Change', { 'Groups claim': '', 'Additional scopes': 'groups' })
  await submit('Save')
  assert.equal((await signIn(world, 'staff', 'ana')).user, 'ana')
})

test('what another changes meanwhile shows, and is not written over', async () => {
  world.expected = [/status of 412/]
  await fill('Change', { 'Client ID': 'mine' })
  await world.cli('role', 'grant', 'admin', '--group', 'ops', '--provider', 'staff', '--system')
  await page.getByText('ops: admin in the whole system').waitFor()
  await button('Save').click()
  await dialog.getByText('precondition_failed').waitFor()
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

test('a role is taken from one group alone', async () => {
  await button('Revoke dev: member in project default').click()
  await submit('Revoke')
  assert.deepEqual((await world.list('provider'))[0].spec.roles, [{ group: 'ops', role: 'admin' }])
  assert.deepEqual(await world.list('grant'), [])
})

test('it goes with its users only when that is ticked', async () => {
  await button('Delete staff').click()
  await dialog.getByText('user ana').waitFor()
  assert.ok(await button('Delete', dialog).isDisabled())
  await dialog.getByLabel('Also delete its users').check()
  await submit('Delete')
  await page.getByText('No identity providers').waitFor()
  assert.deepEqual(await world.list('user'), [])
})
