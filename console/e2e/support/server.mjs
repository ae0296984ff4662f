// A server and a browser for each spec file. The server has its own port and temporary data directory, and is stopped by process
// ID. Any error or warning on the browser console, including content security policy violations, fails the current test.
import assert from 'node:assert/strict'
import { spawn, execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdtemp, rm, mkdir, open, readFile, writeFile } from 'node:fs/promises'
import net from 'node:net'
import os from 'node:os'
import path from 'node:path'
import { promisify } from 'node:util'
import { chromium } from 'playwright-core'

const run = promisify(execFile)
export const TIMEOUT_MS = 60_000

const BROWSER = process.env.CHROMIUM ?? '/usr/bin/chromium'
const BROWSER_FLAGS = [
  '--headless',
  '--no-sandbox',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
]
/** Chromium encodes a download's name in its locale, and discards a name that does not fit. */
const BROWSER_ENVIRONMENT = { ...process.env, LC_ALL: 'C.UTF-8' }

/** A VM can stop while its preview connects. Any other HTTP status still fails the test. */
const PREVIEW_RACE = [
  /^WebSocket connection to '\S+\/screen\?\S+' failed: .* response code: 409$/,
  /^WebSocket on-error event$/,
  /^Failed when connecting: Connection closed/,
]

function isPreviewRace(page, text) {
  const isOnScreenTab = new URL(page.url()).pathname.endsWith('/screen')
  return !isOnScreenTab && PREVIEW_RACE.some((pattern) => pattern.test(text))
}

export class TestServer {
  consoleErrors = []
  /** Patterns for console errors that the current test causes on purpose. */
  expectedErrors = []

  /**
   * `hosts`: the number of simulated hosts; 0 runs real guests. `catalogue`: the text of a custom image catalogue.
   * `args`: extra server arguments. `settings`: the text of the settings file. `listen`: a fixed address.
   * `bin`: another binary than NOVACRON_BIN.
   */
  static async start({ hosts = 3, catalogue, args = [], settings = '', listen, bin } = {}) {
    const server = new TestServer()
    server.listen = listen
    server.bin = bin ?? process.env.NOVACRON_BIN
    assert.ok(server.bin, 'NOVACRON_BIN must name the binary')
    server.hosts = hosts
    server.args = args
    server.data = await mkdtemp(path.join(os.tmpdir(), 'novacron-console-'))
    if (catalogue) {
      const file = path.join(server.data, 'catalogue.toml')
      await writeFile(file, catalogue)
      settings += `[images]\ncatalogue = "${file}"\n`
    }
    // Blocking the loopback needs an nftables table on this machine, which would outlive the server.
    if (hosts === 0) settings += '[network]\nallow_loopback = true\n'
    if (settings) {
      server.settings = path.join(server.data, 'novacron.toml')
      await writeFile(server.settings, settings)
    }
    await server.startServer()
    return server
  }

  async startServer() {
    // Use a free port at first, and the same one after a restart so that open pages reconnect.
    const listen = this.listen ?? (this.base ? new URL(this.base).host : '127.0.0.1:0')
    const args = ['server', '--data-dir', this.data, '--listen', listen, ...this.args]
    if (this.hosts > 0) args.push('--sim', String(this.hosts))
    if (this.settings) args.push('--config', this.settings)
    const file = path.join(this.data, 'server.log')
    const log = await open(file, 'w')
    this.process = spawn(this.bin, args, { stdio: ['ignore', log.fd, log.fd] })
    this.ended = new Promise((resolve) => this.process.once('exit', resolve))
    await log.close()
    await until('the server is ready', async () => {
      const output = await readFile(file, 'utf8')
      assert.equal(this.process.exitCode, null, `the server ended: ${output}`)
      this.base = /NovaCron is at (http:\S+)/.exec(output)?.[1] ?? this.base
      return this.base !== undefined && (await fetch(`${this.base}/readyz`)).ok
    })
  }

  async stopServer(signal = 'SIGTERM') {
    this.process.kill(signal)
    await this.ended
  }

  async cli(...args) {
    const { stdout } = await run(this.bin, ['--data-dir', this.data, ...args])
    return stdout
  }

  /** Lists the objects of a kind through the CLI. */
  async list(kind) {
    return JSON.parse(await this.cli(kind, 'list', '-o', 'json'))
  }

  async signInLink() {
    const link = /https?:\/\/\S+#\S+/.exec(await this.cli('web'))?.[0]
    assert.ok(link, '`novacron web` printed no link')
    return link
  }

  /** Opens a page in a new browser context, signed in by default. */
  async newPage({ signedIn = true, ...options } = {}) {
    this.browser ??= await chromium.launch({
      executablePath: BROWSER,
      args: BROWSER_FLAGS,
      env: BROWSER_ENVIRONMENT,
    })
    const context = await this.browser.newContext({
      viewport: { width: 1280, height: 800 },
      reducedMotion: 'reduce',
      ...options,
    })
    context.setDefaultTimeout(TIMEOUT_MS)
    const page = await context.newPage()
    page.on('console', (message) => {
      if (isPreviewRace(page, message.text())) return
      if (['error', 'warning'].includes(message.type())) this.consoleErrors.push(message.text())
    })
    page.on('pageerror', (error) => this.consoleErrors.push(String(error)))
    if (signedIn) {
      await page.goto(await this.signInLink())
      await page.waitForURL('**/p/default')
    }
    return page
  }

  /** Calls the API with a page's session. */
  async api(page, method, url, body) {
    const headers = { origin: this.base }
    const response = await page.request.fetch(this.base + url, {
      method,
      headers,
      ...(body !== undefined && { data: body }),
    })
    assert.ok(response.ok(), `${method} ${url}: ${response.status()} ${await response.text()}`)
    const text = await response.text()
    return text ? JSON.parse(text) : undefined
  }

  /** Creates an image through the API and waits until it is ready. */
  async image(page, name = 'tiny') {
    const project = '/v1/projects/default'
    await this.api(page, 'POST', `${project}/images`, {
      meta: { name },
      spec: { source: { upload: {} }, os: 'Tiny 1' },
    })
    await until(
      'the image has a node',
      async () => (await this.api(page, 'GET', `${project}/images/${name}`)).status.location,
    )
    await this.api(page, 'PUT', `${project}/images/${name}/content`, diskContent())
    await until('the image is ready', async () => {
      const { status } = await this.api(page, 'GET', `${project}/images/${name}`)
      assert.notEqual(status.state, 'failed', status.reason)
      return status.state === 'ready'
    })
  }

  /** Fails if a page logged an unexpected error or warning. */
  checkConsoleErrors() {
    const unexpected = this.consoleErrors.filter(
      (text) => !this.expectedErrors.some((pattern) => pattern.test(text)),
    )
    this.consoleErrors = []
    this.expectedErrors = []
    assert.deepEqual(unexpected, [])
  }

  async end() {
    await this.browser?.close()
    if (this.process && this.process.exitCode === null) {
      this.process.kill('SIGTERM')
      await Promise.race([
        this.ended,
        new Promise((resolve) => setTimeout(resolve, 10_000).unref()),
      ])
      if (this.process.exitCode === null) this.process.kill('SIGKILL')
    }
    const hasTable = existsSync(path.join(this.data, 'networks/host'))
    await rm(this.data, { recursive: true, force: true })
    assert.ok(!hasTable, 'the server left an nftables table on this machine')
  }
}

/** A loopback address with a free port. */
export async function freeAddress() {
  const listener = net.createServer()
  await new Promise((resolve) => listener.listen(0, '127.0.0.1', resolve))
  const { port } = listener.address()
  await new Promise((resolve) => listener.close(resolve))
  return `127.0.0.1:${port}`
}

/** The server arguments for a node's name and a free cluster port. */
export const nodeArgs = async (name) => ['--name', name, '--cluster-listen', await freeAddress()]

/** A raw 1 MiB disk with a boot signature. */
export function diskContent() {
  const disk = Buffer.alloc(1 << 20)
  disk.writeUInt16LE(0xaa55, 510)
  return disk
}

/** Polls until the condition holds. Errors other than failed assertions count as "not yet". */
export async function until(what, condition, timeout = TIMEOUT_MS) {
  const deadline = Date.now() + timeout
  let last
  while (Date.now() < deadline) {
    try {
      if (await condition()) return
      last = undefined
    } catch (error) {
      if (error instanceof assert.AssertionError) throw error
      last = error
    }
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  throw new Error(`not within ${timeout} ms: ${what}${last ? ` (${last.message})` : ''}`)
}

/** The accessible name of the focused element. */
export async function focusedName(page) {
  const name = await page.evaluate(
    () => document.activeElement?.getAttribute('aria-label') ?? document.activeElement?.textContent,
  )
  return name?.trim()
}

/** Presses a key until the named element has the focus: Tab to go forward, ArrowDown in a menu. */
export async function pressUntilFocused(page, key, name) {
  for (let steps = 0; steps < 80; steps++) {
    if ((await focusedName(page)) === name) return
    await page.keyboard.press(key)
  }
  assert.fail(`${key} does not reach “${name}”`)
}

/** Saves a screenshot if NOVACRON_SHOTS names a directory. */
export async function saveScreenshot(page, name) {
  const folder = process.env.NOVACRON_SHOTS
  if (!folder) return
  await mkdir(folder, { recursive: true })
  await page.screenshot({ path: path.join(folder, `${name}.png`) })
}

/** Clicks a sidebar entry and then, if given, one of its tabs. */
export async function navigate(page, entry, tab) {
  await page
    .getByRole('navigation', { name: 'Main' })
    .getByRole('link', { name: entry, exact: true })
    .click()
  if (tab)
    await page
      .getByRole('navigation', { name: entry })
      .getByRole('link', { name: tab, exact: true })
      .click()
}

/** Chooses an action in the menu of the row that shows `name`. */
export async function rowAction(page, name, action) {
  await page.getByRole('button', { name: `More for ${name}`, exact: true }).click()
  await page.getByRole('menuitem', { name: action }).click()
}

/** Sets the text and select fields inside `scope` by their labels. */
export async function fill(scope, fields) {
  for (const [label, value] of Object.entries(fields)) {
    const field = scope.getByLabel(label, { exact: true })
    const isSelect = await field.evaluate((element) => element.tagName === 'SELECT')
    await (isSelect ? field.selectOption(value) : field.fill(value))
  }
}
