// The restriction of guests' egress, in the settings and among the problems.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 1 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

test('the links are changed, and lifting the restriction is a problem', async () => {
  const dialog = page.getByRole('dialog')
  const change = async (edit) => {
    await page.getByRole('button', { name: 'Change egress …' }).click()
    await edit()
    await dialog.getByRole('button', { name: 'Save', exact: true }).click()
    await dialog.waitFor({ state: 'detached' })
    return server.api(page, 'GET', '/v1/cluster/settings')
  }
  await page.goto(`${server.base}/settings`)

  const changed = await change(() => dialog.getByLabel('Allowed links').fill('default, eth1'))
  assert.deepEqual([changed.restrict_egress, changed.egress_links], [true, ['default', 'eth1']])

  const lifted = await change(() => dialog.getByLabel('Restrict egress').uncheck())
  assert.equal(lifted.restrict_egress, false)
  await page.goto(server.base)
  await page.getByText('restrict their egress').waitFor()
})
