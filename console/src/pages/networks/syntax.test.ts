import { expect, test } from 'vitest'
import { forwardText, readForwards, readRules, ruleText } from './syntax'

test('rules are shown as they are written', () => {
  const texts = [
    'tcp:80',
    'icmp',
    'udp:5000-5010:from=10.0.0.0/8',
    'tcp:22:from=group:admin',
    'any:to=any',
    'tcp:443:to=fd00::/8',
    'icmp:0',
    'icmpv6:1/0',
    'gre:to=any',
    'ip:253',
  ]
  const rules = readRules(texts.join('\n'))
  expect(typeof rules === 'string' ? rules : rules.map(ruleText)).toEqual(texts)
  for (const bad of ['80', 'tcp:', 'tcp:80,', 'icmp:ping', 'tcp:22:from='])
    expect(typeof readRules(bad), bad).toBe('string')
})

test('a list stands for one rule per item', () => {
  const rules = readRules('tcp:80,8000-8009:to=any, icmp:echo-request')
  expect(typeof rules === 'string' ? rules : rules.map(ruleText)).toEqual([
    'tcp:80:to=any',
    'tcp:8000-8009:to=any',
    'icmp:8',
    'icmpv6:128',
  ])
})

test('forwards are shown as they are written', () => {
  const forwards = readForwards('2222:web:22, 53:dns:53/udp')
  expect(typeof forwards === 'string' ? forwards : forwards.map(forwardText)).toEqual([
    '2222:web:22',
    '53:dns:53/udp',
  ])
  expect(typeof readForwards('2222:22')).toBe('string')
})
