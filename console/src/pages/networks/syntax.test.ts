import { expect, test } from 'vitest'
import { ruleText } from './syntax'

test('rules are shown as the CLI writes them', () => {
  expect([
    ruleText({ protocol: 'udp', port: 5000, last_port: 5010, cidr: '10.0.0.0/8' }),
    ruleText({ protocol: 'tcp', port: 22, group: 'admin' }),
    ruleText({ protocol: 'icmpv4', icmp_type: 0 }),
    ruleText({ protocol: 'icmpv6', icmp_type: 1, icmp_code: 0 }),
    ruleText({ protocol: 'ip', protocol_number: 47, direction: 'egress' }),
    ruleText({ protocol: 'ip', protocol_number: 253 }),
  ]).toEqual([
    'udp:5000-5010:from=10.0.0.0/8',
    'tcp:22:from=group:admin',
    'icmp:0',
    'icmpv6:1/0',
    'gre:to=any',
    'ip:253',
  ])
})
