import { expect, test } from 'vitest'
import type { AlertRoute, BackupKey, Node, Pool, Repository, Task, Vm } from '../../api/types'
import { needsAttention } from './attention'

const now = Date.parse('2026-01-02T00:00:00Z')
const meta = (name: string) => ({
  name,
  project: 'default',
  uid: name,
  created: '2026-01-01T23:00:00Z',
})
const vm = (name: string, state: string, reason?: string, run = 'running') =>
  ({ meta: meta(name), spec: { run }, status: { state, reason } }) as unknown as Vm

function items(parts: {
  vms?: Vm[]
  tasks?: unknown[]
  pools?: unknown[]
  nodes?: unknown[]
  routes?: unknown[]
  repositories?: unknown[]
  backupKeys?: unknown[]
}): string[] {
  const input = {
    project: 'default',
    now,
    vms: parts.vms ?? [],
    tasks: (parts.tasks ?? []) as Task[],
    pools: (parts.pools ?? []) as Pool[],
    nodes: (parts.nodes ?? []) as Node[],
    routes: parts.routes as AlertRoute[] | undefined,
    repositories: parts.repositories as Repository[] | undefined,
    backupKeys: parts.backupKeys as BackupKey[] | undefined,
  }
  return needsAttention(input).map((item) => item.what)
}

test('running and stopped VMs need no attention', () => {
  expect(items({ vms: [vm('a', 'running'), vm('b', 'stopped')] })).toEqual([])
})

test('failed, pending and involuntarily paused VMs need attention', () => {
  const vms = [
    vm('a', 'failed'),
    vm('b', 'pending', 'no room'),
    vm('c', 'paused', 'the pool is full'),
    vm('d', 'paused', undefined, 'paused'),
  ]
  expect(items({ vms })).toEqual(['VM a', 'VM b', 'VM c'])
})

test('a failed task needs attention for a day', () => {
  const task = (name: string, finished: string) => ({
    meta: meta(name),
    spec: { action: 'stop', target: { kind: 'vm', name, uid: name } },
    status: { state: 'failed', outcome: { finished } },
  })
  expect(
    items({ tasks: [task('new', '2026-01-01T12:00:00Z'), task('old', '2025-12-30T12:00:00Z')] }),
  ).toEqual(['stop new'])
})

test('an unresponsive node needs attention', () => {
  const node = (name: string, state: string) => ({ meta: meta(name), status: { state } })
  expect(items({ nodes: [node('a', 'ready'), node('b', 'suspect'), node('c', 'lost')] })).toEqual([
    'Node b',
    'Node c',
  ])
})

test('a failing route, a failed repository and a key without a copy need attention', () => {
  const object = (name: string, status: object) => ({ meta: meta(name), status })
  const sent = '2026-01-01T12:00:00Z'
  expect(
    items({
      routes: [
        object('unused', {}),
        object('works', { delivery: { sent } }),
        object('broken', { delivery: { sent, error: 'connection refused' } }),
      ],
      repositories: [object('near', { state: 'ready' }), object('far', { state: 'failed' })],
      backupKeys: [object('saved', { exported: sent }), object('unsaved', {})],
    }),
  ).toEqual(['Alert route broken', 'Repository far', 'Backup key unsaved'])
})

test('a nearly full pool needs attention', () => {
  const pool = (name: string, free: number) => ({
    meta: meta(name),
    status: { state: 'ready', usage: { total: 100, free } },
  })
  expect(items({ pools: [pool('full', 5), pool('fine', 50)] })).toEqual(['Pool full'])
})
