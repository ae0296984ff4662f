import { expect, test } from 'vitest'
import type { Vm } from '../../api/types'
import { addressText, connectLines, endpoints, guestText } from '../../components/vm/connect'

test('forwarded ports become lines to connect with', () => {
  const vm = {
    meta: { name: 'web' },
    spec: {
      image: 'debian-12',
      nics: [
        {
          ports: [
            { address: '0.0.0.0', host: 2222, guest: 22, protocol: 'tcp' },
            { address: '::1', host: 8080, guest: 80, protocol: 'tcp' },
          ],
        },
      ],
    },
    status: {},
  } as unknown as Vm
  expect(connectLines(vm, 'tower.example').map((line) => line.text)).toEqual([
    'ssh -p 2222 debian@tower.example',
    'http://[::1]:8080',
    'novacron console web',
  ])
})

test('a guest on a bridge is reached at its own address', () => {
  const runtime = {
    nics: [{ mac: '52:00', bridge: 'br0' }],
    agent: { addresses: ['192.0.2.7', 'fe80::7'] },
  }
  const vm = {
    meta: { name: 'web' },
    spec: { image: 'ubuntu-24.04', nics: [{ network: 'lan', ports: [] }] },
    status: { runtime },
  } as unknown as Vm
  expect(connectLines(vm, 'tower.example').map((line) => line.text)).toEqual([
    'ssh ubuntu@192.0.2.7',
    'fe80::7',
    'novacron console web',
  ])
})

test('the address of a guest on a bridge is unknown without its agent', () => {
  const vm = (runtime: object) => ({ status: { runtime } }) as unknown as Vm
  const agent = { addresses: ['192.0.2.7', '2001:db8::7'] }
  expect(addressText(vm({ nics: [{ mac: '52:00', bridge: 'br0' }] }))).toBe(
    'unknown (no guest agent)',
  )
  expect(addressText(vm({ nics: [{ mac: '52:00', bridge: 'br0' }], agent }))).toBe(
    '192.0.2.7, 2001:db8::7',
  )
  expect(addressText(vm({ nics: [{ mac: '52:00' }] }))).toBe('–')
  expect(addressText(vm({ nics: [] }))).toBe('–')
})

test('a VM on a user network shows its forwarded port, not 10.0.2.15', () => {
  const spec = { nics: [{ ports: [{ host: 8080, guest: 80, protocol: 'tcp' }] }] }
  const vm = (nics: object[], addresses: string[]) =>
    ({ spec, status: { runtime: { nics, agent: { addresses } } } }) as unknown as Vm
  expect(endpoints(vm([{}], ['10.0.2.15', 'fe80::1']), 'tower')).toEqual(['127.0.0.1:8080'])
  expect(endpoints(vm([{}, { bridge: 'br0' }], ['10.0.2.15', '192.0.2.7']), 'tower')).toEqual([
    '192.0.2.7',
    '127.0.0.1:8080',
  ])
  expect(
    endpoints(vm([{ bridge: 'br0' }], ['10.0.2.15']), 'tower')[0],
    'a LAN may use the same range',
  ).toBe('10.0.2.15')
})

test('a cloud image on a managed network is offered ways in that work', () => {
  const vm = {
    meta: { name: 'web' },
    spec: { cloud_init: { ssh_keys: ['ssh-ed25519 AAAA'], guest_agent: 'install' } },
    status: {
      state: 'running',
      placement: { node: 'n1' },
      addresses: ['10.203.13.63'],
      private_addresses: ['10.203.13.63'],
      host_addresses: ['240.1.13.63'],
      runtime: { nics: [], agent_installation: { state: 'retrying', error: 'E: no mirror' } },
    },
  } as unknown as Vm
  expect(endpoints(vm, 'tower')).toEqual([])
  expect(connectLines(vm, 'tower').map((line) => line.text)).toEqual([
    'novacron ssh web',
    '240.1.13.63',
    'novacron exec web -- hostname',
  ])
  expect(guestText(vm)).toBe('installing the guest agent failed and is retried: E: no mirror')
})
