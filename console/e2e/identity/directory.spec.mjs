// Adding and testing an LDAP directory, and the sign-in of one of its users.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import net from 'node:net'
import path from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { auditVariants } from '../support/audit.mjs'
import { navigate, TestServer } from '../support/server.mjs'

const SCRIPT = fileURLToPath(new URL('../../../setup/directory-server', import.meta.url))

let server, slapd, port, page, dialog

async function freePort() {
  const listener = net.createServer().listen(0, '127.0.0.1')
  await once(listener, 'listening')
  const { port } = listener.address()
  await once(listener.close(), 'close')
  return port
}

async function waitUntilListening() {
  while (slapd.exitCode === null) {
    const socket = net.connect(port, '127.0.0.1')
    const connected = await once(socket, 'connect').catch(() => false)
    socket.destroy()
    if (connected) return
    await setTimeout(50)
  }
  assert.fail('slapd has exited')
}

before(async () => {
  server = await TestServer.start({ hosts: 1 })
  port = await freePort()
  const args = ['slapd', path.join(server.data, 'slapd'), port, await freePort()]
  slapd = spawn(SCRIPT, args, { stdio: 'inherit' })
  await waitUntilListening()
  page = await server.newPage({ bypassCSP: true })
  dialog = page.getByRole('dialog')
})
after(() => {
  slapd?.kill('SIGKILL')
  return server?.end()
})
afterEach(() => server.checkConsoleErrors())

const button = (name, within = page) => within.getByRole('button', { name, exact: true }).first()

async function submit(opener, fields, name) {
  await button(opener).click()
  for (const [label, value] of Object.entries(fields))
    await dialog.getByLabel(label, { exact: true }).fill(value)
  await button(name, dialog).click()
}

test('a directory is added, and its test explains what is missing', async () => {
  await navigate(page, 'Users and access', 'Identity providers')
  await button('Add a directory').click()
  assert.deepEqual(await auditVariants(page, 'directory-form'), [])
  await button('Cancel', dialog).click()
  const fields = {
    Name: 'corp',
    Servers: `ldap://127.0.0.1:${port}`,
    'User base': 'dc=corp,dc=example',
    'Bind user': 'cn=reader,dc=corp,dc=example',
    'Bind password': 'reader-secret',
    'CA certificates (optional)': await readFile(path.join(server.data, 'slapd/ca.pem'), 'utf8'),
  }
  await submit('Add a directory', fields, 'Add')
  await dialog.waitFor({ state: 'detached' })
  await submit('Test', { 'User (optional)': 'ana' }, 'Test')
  await dialog.getByText('backend, engineering').waitFor()
  await dialog.getByText('none of these groups has a role').waitFor()
  assert.deepEqual(await auditVariants(page, 'directory-test'), [])
  await button('Cancel', dialog).click()
})

test('a change keeps the password, and a user of a nested group signs in', async () => {
  await submit('Change', { 'Group base (optional)': 'ou=groups,dc=corp,dc=example' }, 'Save')
  await dialog.waitFor({ state: 'detached' })
  await submit('Grant a role', { Group: 'engineering' }, 'Grant')
  await page.getByText('engineering: member in project default').waitFor()
  assert.deepEqual(await auditVariants(page, 'directory'), [])

  server.expectedErrors = [/status of 401/]
  await page.context().clearCookies()
  await page.goto(`${server.base}/signin`)
  await page.getByLabel('Name').fill('CORP\\ana')
  await page.getByLabel('Password').fill('ana-secret')
  assert.equal(await button('Sign in with corp').count(), 0)
  await button('Sign in').click()
  await page.waitForURL((url) => !url.pathname.includes('signin'))
  await navigate(page, 'Settings')
  await button('Enable two-factor authentication').waitFor()
  assert.equal(await button('Change password').count(), 0)
})
