// Signing in and out.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { TestServer } from '../support/server.mjs'

let server
before(async () => (server = await TestServer.start({ hosts: 1 })))
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const UNAUTHENTICATED = /status of 401/

test('without a session every page redirects to the sign-in page, which shows the CLI command', async () => {
  server.expectedErrors = [UNAUTHENTICATED]
  const page = await server.newPage({ signedIn: false })
  await page.goto(`${server.base}/p/default/vms`)
  await page.waitForURL('**/signin')
  await page.getByText('novacron web').waitFor()
  await page.context().close()
})

test('a link signs in once and leaves no code in the address bar', async () => {
  server.expectedErrors = [UNAUTHENTICATED]
  const link = await server.signInLink()
  const page = await server.newPage({ signedIn: false })
  await page.goto(link)
  await page.getByRole('heading', { name: 'Overview' }).waitFor()
  assert.ok(!page.url().includes('code'), page.url())
  await page.goBack().catch(() => undefined)
  assert.ok(!page.url().includes('code='), 'the history keeps the code')

  const other = await server.newPage({ signedIn: false })
  await other.goto(link)
  await other.getByRole('alert').waitFor()
  assert.ok(other.url().endsWith('/signin'), other.url())
  await page.context().close()
  await other.context().close()
})

test('signing out ends the session', async () => {
  server.expectedErrors = [UNAUTHENTICATED]
  const page = await server.newPage()
  await page.getByRole('button', { name: /^User/ }).click()
  await page.getByRole('menuitem', { name: 'Sign out' }).click()
  await page.waitForURL('**/signin*')
  await page.goto(`${server.base}/p/default`)
  await page.waitForURL('**/signin*')
  await page.context().close()
})
