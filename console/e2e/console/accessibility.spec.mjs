// Accessibility checks with axe-core on every page, light and dark, wide and narrow; and the bundle size.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import { audit } from '../support/audit.mjs'
import { FIRST_SCRIPTS_MAX_KIB, scriptSizes } from '../support/scripts.mjs'
import { saveScreenshot, until, TestServer } from '../support/server.mjs'

const VM = '/p/default/vms/hello'
const TABS = [
  'serial',
  'screen',
  'hardware',
  'snapshots',
  'placement',
  'logs',
  'events',
  'spec',
].map((tab) => `${VM}/${tab}`)
const PAGES = [
  '/p/default',
  '/p/default/vms',
  VM,
  ...TABS,
  '/p/default/vms/nobody',
  '/p/default/launch',
  '/p/default/volumes',
  '/p/default/images',
  '/p/default/topology',
  '/p/default/security-groups',
  '/p/default/floating-ips',
  '/address-pools',
  '/uplinks',
  '/uplinks/lan',
  '/p/default/networks',
  '/p/default/groups',
  '/p/default/tasks',
  '/p/default/events',
  '/inventory',
  '/inventory?q=hello',
  '/nodes',
  '/nodes/n1',
  '/nodes/n1/vms',
  '/nodes/n1/hardware',
  '/nodes/n1/without',
  '/nodes/n1/logs',
  '/nodes/n1/spec',
  '/cluster',
  '/placement',
  '/pools',
  '/pools/default',
  '/updates',
  '/validations',
  '/tiering',
  ...['backups', 'backup-policies', 'dr-plans', 'sites', 'repositories', 'backup-keys'].map(
    (list) => `/p/default/${list}`,
  ),
  `${VM}/backups`,
  '/p/default/load-balancers',
  ...[
    'dashboards/cluster',
    'dashboards/vm',
    'saved-dashboards',
    'explore',
    'alerts',
    'alert-rules',
    'alert-routes',
    'silences',
  ].map((list) => `/p/default/${list}`),
  ...['templates', 'scaling-groups', 'import', 'usage', 'anomalies', 'right-sizing'].map(
    (list) => `/p/default/${list}`,
  ),
  '/p/default/import-plans',
  '/p/default/new-import-plan',
  '/hypervisors',
  '/profiles',
  '/device-classes',
  '/capacity',
  '/models',
  '/providers',
  '/tokens',
  '/users',
  '/access',
  '/roles',
  '/organizations',
  '/quotas',
  '/history',
  '/history/events',
  '/history/tasks',
  '/settings',
  '/p/default/no-such-page',
  '/p/empty',
  ...['vms', 'volumes', 'images', 'networks', 'groups', 'tasks', 'events', 'launch'].map(
    (list) => `/p/empty/${list}`,
  ),
]
const button = (name) => (page) => page.getByRole('button', { name }).first().click()
const entry = (menu, name) => async (page) => {
  await button(menu)(page)
  await page.getByRole('menuitem', { name }).click()
}
/** The page and opener of each dialog, menu and inline form. Some exist at only one width. */
const DIALOGS = [
  ['/p/default', 'keys', (page) => page.keyboard.press('?')],
  ['/p/default', 'palette', (page) => page.keyboard.press('Control+k')],
  ['/p/default', 'project', entry('Project default', /^Create a project/)],
  [
    '/p/default',
    'drawer',
    (page) =>
      page
        .getByRole('region', { name: 'Tasks' })
        .getByRole('button', { name: /^Tasks/ })
        .click(),
  ],
  ['/p/default/volumes', 'volume', button('Create a volume')],
  ['/p/default/volumes', 'attach', entry('More for data', /^Attach/)],
  ['/p/default/images', 'import', button('Import from a URL')],
  ['/p/default/images', 'published', button('Import from the catalogue')],
  ['/p/default/images', 'upload', button('Upload')],
  ['/p/default/launch', 'more', (page) => page.getByText(/^Advanced: node, pool/).click()],
  ['/p/default/networks', 'network', button('Create a network')],
  ['/p/default/groups', 'group', button('Create a placement group')],
  ['/p/default/alert-rules', 'alert-rule', button('Create a rule')],
  ['/p/default/alert-routes', 'alert-route', button('Create a route')],
  ['/p/default/silences', 'silence', button('Create a silence')],
  ['/cluster', 'add-node', button('Add a node')],
  ['/updates', 'update-hosts', button('Update hosts …')],
  ['/validations', 'validate', button('Validate the cluster …')],
  ['/cluster', 'shutdown', button('Shut down cluster …')],
  ['/uplinks', 'uplink', button('Create an uplink')],
  ['/pools', 'pool', button('Create a pool')],
  ['/tokens', 'token', button('Create a token')],
  ['/users', 'user', button('Create a user')],
  ['/access', 'grant', button('Grant a role')],
  ['/roles', 'role', button('Create a role')],
  ['/organizations', 'organization', button('Create an organization')],
  ['/quotas', 'quota', button('Set a quota')],
  ['/p/default/vms', 'menu', button('More for hello')],
  ['/p/default/vms', 'bulk', (page) => page.getByLabel('Select all VMs').check()],
  ['/p/default/vms', 'import-vm', button('Import a VM …')],
  ['/p/default/vms', 'columns', button('Columns'), 'wide'],
  ['/p/default', 'theme', button('Theme'), 'wide'],
  ['/p/default', 'user', button(/^User/)],
  ['/p/default', 'more-places', button('More'), 'narrow'],
  ['/p/default/volumes', 'clone-volume', entry('More for data', /^Clone/)],
  ['/p/default/volumes', 'change-volume', entry('More for data', /^Resize/)],
  ['/p/default/volumes', 'export-volume', entry('More for data', /^Export/)],
  ['/nodes/n1', 'stop-guests', button('Stop all guests …')],
  ['/nodes/n1', 'drain', button('Drain …')],
  [VM, 'export', entry('More for hello', /^Export/)],
  [VM, 'reset', entry('Power actions for hello', /^Reset/)],
  [`${VM}/snapshots`, 'schedule', button('Add a schedule')],
  [`${VM}/screen`, 'type-text', button('Type text …')],
  [VM, 'clone', entry('More for hello', /^Clone/)],
  [VM, 'migrate', entry('More for hello', /^Migrate/)],
  [`${VM}/placement`, 'groups-of', button('Change')],
  [VM, 'label', entry('More for hello', /^Label/)],
  [VM, 'delete', entry('More for hello', /^Delete/)],
  [`${VM}/snapshots`, 'take', button('Take a snapshot')],
  [`${VM}/snapshots`, 'restore', button('Restore before')],
  [`${VM}/hardware`, 'size', button('Edit cpu and memory')],
  [`${VM}/hardware`, 'nics', button('Edit network')],
  [`${VM}/hardware`, 'machine', button('Edit machine')],
  [`${VM}/hardware`, 'boot', button('Edit boot order')],
  [`${VM}/hardware`, 'cells', button('Edit numa cells')],
  [`${VM}/hardware`, 'add-disk', button('Add a disk')],
  [`${VM}/hardware`, 'start-order', button('Edit start order')],
  ['/nodes/n1', 'node-settings', button('Settings')],
  [
    '/p/default/security-groups',
    'rules',
    async (page) => {
      await button('Create a security group')(page)
      await button('Add a rule')(page)
    },
  ],
  [VM, 'notes', button('Edit notes')],
  [`${VM}/hardware`, 'volume-of', button('Attach a volume')],
  [
    `${VM}/spec`,
    'review',
    async (page) => {
      const text = page.getByLabel('Spec of hello')
      await text.fill((await text.inputValue()).replace('tier: web', 'tier: other'))
      await button('Review and save')(page)
    },
  ],
]

let server
before(async () => {
  server = await TestServer.start()
  const page = await server.newPage()
  await server.image(page)
  await server.cli(
    'launch',
    'tiny',
    'hello',
    '--no-ssh-key',
    '--label',
    'tier=web',
    '--port',
    '18090:80',
  )
  await server.cli('snapshot', 'create', 'hello', 'before')
  await server.cli('volume', 'create', 'data', '--size', '1GiB')
  await server.cli('project', 'create', 'empty')
  await server.cli('group', 'create', 'apart', '--policy', 'anti-affinity')
  await server.cli('uplink', 'create', 'lan', '--nics', 'eno2', '--no-wait')
  // A pending change, so that all of the VM's pages show its notice.
  await server.cli('set', 'hello', '--cpus', '3')
  const { items } = await server.api(page, 'GET', '/v1/projects/default/tasks')
  PAGES.push(`/p/default/tasks/${items[0].meta.name}`)
  await page.context().close()
})
after(() => server?.end())
afterEach(() => server.checkConsoleErrors())

const PHONE = { width: 390, height: 844 }
const VARIANTS = [
  ['light', { colorScheme: 'light' }],
  ['dark', { colorScheme: 'dark' }],
  ['phone-light', { colorScheme: 'light', viewport: PHONE, hasTouch: true }],
  ['phone-dark', { colorScheme: 'dark', viewport: PHONE, hasTouch: true }],
]

for (const [variant, options] of VARIANTS) {
  test(`no page has a serious accessibility violation or overflows the window (${variant})`, async () => {
    server.expectedErrors = [/status of 404/]
    const page = await server.newPage({ ...options, bypassCSP: true })
    const violations = []
    for (const route of PAGES) {
      await page.goto(server.base + route)
      await page.getByRole('heading', { level: 1 }).waitFor()
      await waitUntilIdle(page)
      violations.push(...(await audit(page, route)))
      await saveScreenshot(page, `${variant}${route.replaceAll('/', '-')}`)
    }
    assert.deepEqual(violations, [])
    await page.context().close()
  })

  test(`no dialog, menu or form has a serious accessibility violation (${variant})`, async () => {
    const page = await server.newPage({ ...options, bypassCSP: true })
    const violations = []
    const width = options.viewport === PHONE ? 'narrow' : 'wide'
    for (const [route, name, open, only = width] of DIALOGS) {
      if (only !== width) continue
      await page.goto(server.base + route)
      await page.getByRole('heading', { level: 1 }).waitFor()
      await waitUntilIdle(page)
      await open(page)
      await waitUntilIdle(page)
      violations.push(...(await audit(page, name)))
      await saveScreenshot(page, `${variant}-dialog-${name}`)
    }
    assert.deepEqual(violations, [])
    await page.context().close()
  })
}

/** Waits until nothing is loading or animating. */
function waitUntilIdle(page) {
  return until('the page has settled', async () => {
    const busy = page.locator('[aria-label=Loading]')
    return (
      (await busy.count()) === 0 &&
      (await page.evaluate(() =>
        document.getAnimations().every((item) => item.playState !== 'running'),
      ))
    )
  })
}

test('the sign-in page has no serious accessibility violation', async () => {
  server.expectedErrors = [/status of 401/]
  const page = await server.newPage({ signedIn: false, bypassCSP: true })
  await page.goto(`${server.base}/signin`)
  await page.getByRole('heading', { level: 1 }).waitFor()
  assert.deepEqual(await audit(page, 'signin'), [])
  await page.context().close()
})

test('the reduced motion preference disables animations', async () => {
  const page = await server.newPage({ reducedMotion: 'reduce' })
  await page.goto(`${server.base}/p/default/vms`)
  await page.locator('tr[data-name=hello]').waitFor()
  const durations = await page.evaluate(() =>
    document
      .getAnimations()
      .map((item) => Number(item.effect?.getComputedTiming().duration))
      .filter((duration) => duration > 1),
  )
  assert.deepEqual(durations, [])
  await page.context().close()
})

test('the scripts of the first page stay within the size budget', async (context) => {
  const { first, total } = await scriptSizes()
  const sizes = `${first.toFixed(0)} KiB for the first page, ${total.toFixed(0)} KiB in total`
  context.diagnostic(sizes)
  assert.ok(first <= FIRST_SCRIPTS_MAX_KIB, sizes)
})
