// The form's spec and command, and the rates of live traffic.
import { expect, test } from 'vitest'
import { balancerCommand, balancerSpec, EMPTY_FORM } from './forms'
import { rates, type Sample } from './rates'

test('the form gives the spec and the command of the same load balancer', () => {
  const form = { ...EMPTY_FORM, name: 'shop', labels: 'tier=web', healthPath: '/healthz' }
  expect(balancerCommand(form)).toBe(
    'novacron lb create shop --listen http:8080 --target-label tier=web --target-port 80 --health http:/healthz',
  )
  expect(balancerSpec(form)).toMatchObject({
    backends: [{ labels: { tier: 'web' }, port: 80, health: { kind: 'http', path: '/healthz' } }],
  })
  expect(balancerSpec({ ...form, protocol: 'tls_passthrough' })).toMatchObject({
    backends: [{ protocol: 'tcp' }],
    certificates: [],
  })
})

test('TLS to targets, a health check host and trusted proxies apply only where their fields are shown', () => {
  const form = {
    ...EMPTY_FORM,
    name: 'shop',
    labels: 'a=b',
    healthHost: 'a.test',
    targetTls: 'verify',
    serverName: 'b.test',
    trustedProxies: '10.0.0.1, 10.1.0.0/16',
  }
  expect(balancerCommand(form)).toContain(
    '--health http://a.test/ --target-server-name b.test --xff-trusted-cidr 10.0.0.1 --xff-trusted-cidr 10.1.0.0/16',
  )
  const backend = {
    health: { host: 'a.test', path: '/' },
    tls: { server_name: 'b.test', insecure_skip_verify: false },
  }
  expect(balancerSpec(form)).toMatchObject({
    backends: [backend],
    xff_trusted_cidrs: ['10.0.0.1', '10.1.0.0/16'],
  })
  expect(balancerSpec({ ...form, protocol: 'udp' })).toMatchObject({
    backends: [{ tls: undefined }],
    xff_trusted_cidrs: [],
  })
})

test('a restarted proxy leaves a gap instead of a negative rate', () => {
  const sample = (time: number, requests: number): Sample => ({
    time,
    requests,
    errors: 0,
    rejected: 0,
    connections: 0,
    received_bytes: 0,
    sent_bytes: 0,
  })
  expect(rates([sample(0, 0), sample(2000, 50), sample(4000, 3)], 'requests')).toEqual([
    [2000, 25],
    [4000, null],
  ])
})
