import { expect, test } from 'vitest'
import type { SecurityRule } from '../../api/networking'
import { BLANK_RULE, readRuleRow, ruleRow } from './ruleRows'

test('every kind of rule survives the table', () => {
  const rules: SecurityRule[] = [
    { direction: 'ingress', protocol: 'tcp', port: 8000, last_port: 8080, group: 'any' },
    { direction: 'egress', protocol: 'udp', port: 53, cidr: 'fd00::/8' },
    { direction: 'ingress', protocol: 'icmpv4', icmp_type: 0, icmp_code: 0 },
    { direction: 'ingress', protocol: 'ip', protocol_number: 47 },
    { direction: 'egress', protocol: 'any' },
  ]
  expect(rules.map(ruleRow).map(readRuleRow)).toEqual(rules)
})

test('a row that cannot be read never becomes a wider rule', () => {
  expect(() => readRuleRow({ ...BLANK_RULE, detail: 'http' }, 0)).toThrow('enter a port')
  expect(() => readRuleRow({ ...BLANK_RULE, peer: 'cidr' }, 0)).toThrow('enter an address')
  expect(() => readRuleRow({ ...BLANK_RULE, protocol: 'ip' }, 0)).toThrow('protocol number')
})
