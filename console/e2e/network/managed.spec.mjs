// Managed networks: the forms, the topology and the connection check.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { fill, rowAction, saveScreenshot, TestServer } from '../support/server.mjs'

let server
let page
before(async () => {
  server = await TestServer.start({ hosts: 2 })
  page = await server.newPage()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

/** Opens a page's form, sets its fields by label, and submits it. */
async function submit(path, opener, fields, verb = 'Create') {
  await page.goto(server.base + path)
  const edited = /^Edit (.*)/.exec(opener)?.[1]
  if (edited) await rowAction(page, edited, 'Edit')
  else await page.getByRole('button', { name: opener }).first().click()
  const dialog = page.getByRole('dialog')
  const { rules = [], ...others } = fields
  await fill(dialog, others)
  for (const [index, rule] of rules.entries()) {
    const row = dialog.getByRole('group', { name: `rule ${index + 1}` })
    if ((await row.count()) === 0) await dialog.getByRole('button', { name: 'Add a rule' }).click()
    await fill(row, rule)
  }
  await saveScreenshot(page, `${path.split('/').at(-1)}-form`)
  await dialog.getByRole('button', { name: verb, exact: true }).click()
  await dialog.waitFor({ state: 'detached' })
}

async function launch(name, address) {
  await page.goto(`${server.base}/p/default/launch`)
  await page.getByText('Empty', { exact: true }).click()
  await page.getByLabel(/\bname\b/i).fill(name)
  await page.getByRole('combobox', { name: 'Network', exact: true }).selectOption('app')
  await page.getByLabel('IP address').fill(address)
  await page.getByRole('combobox', { name: 'Security groups' }).selectOption(name)
  assert.match(await page.getByLabel('Summary').locator('code').innerText(), /--security-group/)
  await page.getByRole('button', { name: `Launch ${name}` }).click()
  await page.waitForURL(`**/vms/${name}`)
}

test('a two-tier application is built with the forms and shown in the topology', async () => {
  await submit('/p/default/networks', 'Create a network', {
    Name: 'app',
    Kind: 'managed',
    'IPv4 subnet': '10.10.0.0/24',
  })
  await submit('/p/default/security-groups', 'Create a security group', {
    Name: 'web',
    rules: [{ Ports: '80' }],
  })
  await submit('/p/default/security-groups', 'Create a security group', {
    Name: 'db',
    rules: [{ Ports: '5432', From: 'Group web' }],
  })
  await launch('web', '10.10.0.5')
  await launch('db', '10.10.0.6')
  await submit('/address-pools', 'Create an address pool', { Name: 'lan', Ranges: '192.0.2.10' })
  await submit(
    '/p/default/floating-ips',
    'Reserve a floating IP',
    { Name: 'shop', VM: 'web' },
    'Reserve',
  )
  await page.goto(`${server.base}/p/default/topology`)
  await page
    .getByRole('listitem')
    .filter({ hasText: '10.10.0.5' })
    .getByText('192.0.2.10')
    .waitFor()
})

test('the check names the deciding rule, and follows an edit', async () => {
  const check = async (port) => {
    await page.goto(`${server.base}/p/default/topology`)
    for (const [label, value] of [
      ['From', 'web'],
      ['To', 'db'],
      ['Port', port],
    ])
      await page.getByLabel(label, { exact: true }).fill(value)
    await page.getByRole('button', { name: 'Check', exact: true }).click()
  }
  await check('22')
  await page.getByText('no ingress rule in the security groups of VM "db"').waitFor()
  await submit(
    '/p/default/security-groups',
    'Edit db',
    { rules: [{ Ports: '22', From: 'Addresses', 'Address or prefix': '10.10.0.0/24' }] },
    'Save',
  )
  await check('22')
  await page.getByText('rule tcp:22:from=10.10.0.0/24 of security group "db" allows it').waitFor()
})

test('a network is changed and routed, and a floating IP leads to a virtual address', async () => {
  await submit('/p/default/networks', 'Create a network', {
    Name: 'back',
    Kind: 'managed',
    'IPv4 subnet': '10.11.0.0/24',
    Router: 'main',
  })
  await submit(
    '/p/default/networks',
    'Edit app',
    { 'IPv4 subnet': '10.10.0.0/23', Router: 'main', 'DNS servers': '10.10.0.1 192.0.2.53' },
    'Save',
  )
  await page.getByRole('row').filter({ hasText: '10.10.0.0/23' }).getByText('main').waitFor()
  await submit(
    '/p/default/security-groups',
    'Edit web',
    { rules: [{}, { Ports: '443' }, { Protocol: 'Other', Number: '112' }] },
    'Save',
  )
  await page.getByText(/tcp:80\s+tcp:443\s+vrrp/).waitFor()
  await submit(
    '/p/default/floating-ips',
    'Edit shop',
    { VM: '', 'Network of a virtual address': 'app', 'Virtual address': '10.10.0.9' },
    'Save',
  )
  await page.getByText('10.10.0.9 (not in effect)').waitFor()
})
