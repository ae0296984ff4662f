// The data key among the settings.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { auditLooks } from '../support/audit.mjs'
import { World } from '../support/world.mjs'

let world, page
before(async () => {
  world = await World.start({ hosts: 1 })
  page = await world.visitor({ bypassCSP: true })
})
after(() => world?.end())
afterEach(() => world.checkComplaints())

test('a rotation is asked about, signs out, and leaves another key', async () => {
  world.expected = [/status of 401/]
  const { id } = await world.api(page, 'GET', '/v1/cluster/key')
  await page.getByRole('link', { name: 'Settings' }).click()
  await page.getByText(id).waitFor()
  assert.deepEqual(await auditLooks(page, 'key'), [])
  await page.getByRole('button', { name: 'Rotate …' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Rotate' }).click()
  await page.getByText('Your session has ended.').waitFor()
  assert.notEqual((await world.api(await world.visitor(), 'GET', '/v1/cluster/key')).id, id)
})
