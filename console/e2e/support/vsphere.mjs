// The simulated vCenter server.
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'

const BUILD = fileURLToPath(new URL('../../../setup/vsphere-simulator/build', import.meta.url))

export async function startSimulator(vms) {
  const program = execFileSync(BUILD, { encoding: 'utf8' }).trim()
  const child = spawn(program, ['-vms', String(vms)])
  const [url, fingerprint] = String(await once(child.stdout, 'data'))
    .trim()
    .split(' ')
  /** Sends one of the requests that `setup/vsphere-simulator/guests.go` lists. */
  const control = (request, input = '') =>
    execFileSync(
      'curl',
      ['-sSkf', '--noproxy', '*', '--data-binary', '@-', `${url}/test/${request}`],
      { input, encoding: 'utf8' },
    )
  return { url, fingerprint, control, stop: () => child.stdin.end() }
}
