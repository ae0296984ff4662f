import { expect, test } from 'vitest'
import { forwardText, readForwards, readRules, ruleText } from './syntax'

test('rules are shown as they are written', () => {
  const texts = ['tcp:80', 'icmp', 'udp:5000-5010:from=10.0.0.0/8', 'tcp:22:from=group:admin', 'any:to=any', 'tcp:443:to=fd00::/8']
  const rules = readRules(texts.join('\n'))
  expect(typeof rules === 'string' ? rules : rules.map(ruleText)).toEqual(texts)
  for (const bad of ['80', 'tcp:', 'tcp:80,443', 'tcp:22:from=']) expect(typeof readRules(bad), bad).toBe('string')
})

test('forwards are shown as they are written', () => {
  const forwards = readForwards('2222:web:22, 53:dns:53/udp')
  expect(typeof forwards === 'string' ? forwards : forwards.map(forwardText)).toEqual(['2222:web:22', '53:dns:53/udp'])
  expect(typeof readForwards('2222:22')).toBe('string')
})
