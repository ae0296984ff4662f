import { expect, test } from 'vitest'
import { joinCommand, joinTokenSpec, parseNodeCount } from './joinToken'

test('the number of nodes is a whole number from 1 to 1000', () => {
  expect(['1', ' 12 ', '1000'].map(parseNodeCount)).toEqual([1, 12, 1000])
  for (const bad of ['', '0', '1001', '1.5', '-1', '1e2', 'two'])
    expect(parseNodeCount(bad), bad).toBeUndefined()
})

test('uses is sent only for more than one node', () => {
  expect(joinTokenSpec('auto', false, 1)).toStrictEqual({ role: 'auto', loopback: false })
  expect(joinTokenSpec('worker', false, 2)).toStrictEqual({
    role: 'worker',
    loopback: false,
    uses: 2,
  })
})

test('a loopback token is for another daemon on this machine', () => {
  expect(joinCommand('TOKEN', false)).toBe('sudo novacron cluster join TOKEN')
  expect(joinCommand('TOKEN', true)).toBe('novacron server --join TOKEN')
})
