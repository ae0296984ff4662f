import { expect, test } from 'vitest'
import type { Snapshot, Vm } from '../../../api/types'
import { currentOf, treeOf } from './tree'

const snapshot = (name: string, minute: number, parent?: string) =>
  ({
    meta: { name: `web.${name}`, created: `2026-01-01T10:0${minute}:00Z` },
    spec: { vm: 'web', ...(parent && { parent: `web.${parent}` }) },
    status: { state: 'ready' },
  }) as unknown as Snapshot
const lines = (all: Snapshot[]) =>
  treeOf(all).map(
    ({ snapshot, depth, lost }) =>
      `${'>'.repeat(depth)}${snapshot.meta.name.slice(4)}${lost ? ` (${lost})` : ''}`,
  )

test('each snapshot is nested under its parent, whatever the input order', () => {
  const all = [
    snapshot('c', 3, 'a'),
    snapshot('d', 4, 'b'),
    snapshot('a', 1),
    snapshot('b', 2, 'a'),
  ]
  expect(lines(all)).toEqual(['a', '>b', '>>d', '>c'])
})

test('a snapshot whose parent was deleted is a root and names that parent', () => {
  expect(lines([snapshot('b', 2, 'a'), snapshot('c', 3, 'b')])).toEqual(['b (a)', '>c'])
})

test('a newer snapshot that reuses a parent’s name is not the parent', () => {
  expect(lines([snapshot('a', 5, 'b'), snapshot('b', 2, 'a')])).toEqual(['b (a)', '>a'])
})

test('the current snapshot is the newest, or the one restored since', () => {
  const all = [snapshot('b', 2, 'a'), snapshot('a', 1)]
  const vm = (orders: object) => ({ status: { orders } }) as unknown as Vm
  expect(currentOf(vm({}), all)).toBe('web.b')
  expect(currentOf(vm({ restore_at: '2026-01-01T10:01:30Z', restore_from: 'web.a' }), all)).toBe(
    'web.b',
  )
  expect(currentOf(vm({ restore_at: '2026-01-01T10:03:00Z', restore_from: 'web.a' }), all)).toBe(
    'web.a',
  )
  expect(currentOf(vm({}), [])).toBeUndefined()
})

test.each([
  ['00', '00.1'],
  ['00.5', '00.55'],
])('a time of %s seconds precedes one of %s', (earlier, later) => {
  const time = (seconds: string) => `2026-01-01T10:05:${seconds}Z`
  const [parent, child] = [snapshot('b', 5), snapshot('a', 5, 'b')]
  Object.assign(parent.meta, { created: time(earlier) })
  Object.assign(child.meta, { created: time(later) })
  const orders = { restore_at: time(earlier), restore_from: 'web.b' }
  expect(currentOf({ status: { orders } } as unknown as Vm, [child, parent])).toBe('web.a')
  expect(lines([child, parent])).toEqual(['b', '>a'])
})
