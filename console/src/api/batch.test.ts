import { expect, test } from 'vitest'
import { allOf } from './batch'

const numbers = Array.from({ length: 100 }, (_, n) => n)

test('requests run with limited concurrency and results keep their order', async () => {
  let now = 0
  let most = 0
  const results = await allOf(numbers, async (n) => {
    most = Math.max(most, ++now)
    await new Promise((resolve) => setTimeout(resolve, n % 3))
    now -= 1
    return n * 2
  })
  expect(results).toEqual(numbers.map((n) => n * 2))
  expect(most).toBeLessThanOrEqual(8)
})

test('a failure stops further requests', async () => {
  let calls = 0
  const request = (n: number) => {
    calls += 1
    return n === 3 ? Promise.reject(new Error('no')) : Promise.resolve(n)
  }
  await expect(allOf(numbers, request)).rejects.toThrow('no')
  expect(calls).toBeLessThan(100)
})
