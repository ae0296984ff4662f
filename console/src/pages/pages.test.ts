import { expect, test } from 'vitest'
import type { ClusterEvent, Node, Snapshot, Task, Vm, Volume } from '../api/types'
import { nameFromFile } from '../components/image/names'
import { allocationOf, allocationText, capacityOf } from '../components/node/capacity'
import { eventsDuring, taskLog, timeLeft } from '../components/task/progress'
import { eventMatches } from './events/filter'
import { changeText, difference } from './history/change'
import { queryOf } from './history/search'
import { imageUsers, usersText } from './images/users'
import { readLabels } from './vms/labels'
import { snapshotCounts } from './volumes/snapshots'

test('labels are set and removed in one line', () => {
  expect(readLabels('tier=web, old- a/b=1')).toEqual({ tier: 'web', old: null, 'a/b': '1' })
  for (const bad of ['', '=x', 'a=b=c', 'a b=c d=é'])
    expect(typeof readLabels(bad), bad).toBe('string')
})

test('an image is named after its file', () => {
  expect(nameFromFile('https://example.org/a/Debian_12-generic.qcow2?x=1')).toBe(
    'debian-12-generic',
  )
  expect(nameFromFile('micro.tar.gz')).toBe('micro')
})

test('an image is used by VMs and by volumes', () => {
  const from = (...images: (string | undefined)[]) => images.map((image) => ({ spec: { image } }))
  const users = imageUsers(
    from('debian', 'debian', undefined) as Vm[],
    from('debian', 'micro') as Volume[],
  )
  expect(usersText(users('debian'))).toBe('2 VMs, 1 volume')
  expect(usersText(users('micro'))).toBe('1 volume')
  expect(usersText(users('unused'))).toBe('')
})

test('a volume is held by the snapshots that cover it', () => {
  const covers = (...volumes: string[]) =>
    ({ status: { data: { volumes } } }) as unknown as Snapshot
  const creating = { status: {} } as unknown as Snapshot
  const held = snapshotCounts([covers('web-root', 'data'), covers('web-root'), creating])
  expect(['web-root', 'data', 'other'].map(held)).toEqual([2, 1, 0])
})

test('a level filter matches that level and higher', () => {
  const event = {
    level: 'warning',
    text: 'VM paused',
    kind: 'vm.paused',
    actor: 'node n1',
  } as ClusterEvent
  expect(eventMatches(event, '', 'warning')).toBe(true)
  expect(eventMatches(event, 'paused n1', '')).toBe(true)
  expect(eventMatches(event, '', 'error')).toBe(false)
})

test('a task shows the events of its target, matched by UID, while it ran', () => {
  const task = (finished?: string) =>
    ({
      meta: { created: '2026-01-01T10:00:00Z' },
      spec: { target: { kind: 'vm', name: 'web', uid: 'a' } },
      status: { outcome: finished && { finished } },
    }) as unknown as Task
  const event = (uid: string, time: string) =>
    ({ time: `2026-01-01T${time}Z`, object: { kind: 'vm', name: 'web', uid } }) as ClusterEvent
  const events = [
    event('a', '10:05:00'),
    event('b', '10:01:00'),
    event('a', '10:00:30'),
    event('a', '09:59:59'),
  ]
  expect(eventsDuring(task('2026-01-01T10:01:00Z'), events)).toEqual([events[2]])
  expect(eventsDuring(task(), events)).toEqual([events[0], events[2]])
})

test('a task’s log comes with its progress until it is stored', () => {
  const [line, last] = [
    { time: '2026-01-01T10:00:00Z', text: 'downloading' },
    { time: '2026-01-01T10:01:00Z', text: 'checking' },
  ]
  const task = (log: object[], live?: object) => ({ status: { log, live } }) as unknown as Task
  expect(taskLog(task([], { log: [line] }))).toEqual([line])
  expect(taskLog(task([line, last]))).toEqual([line, last])
  expect(taskLog(task([]))).toEqual([])
})

test('the remaining time follows from the rate of the current step', () => {
  const started = '2026-01-01T10:00:00Z'
  const live = {
    step: 'downloading',
    number: 1,
    of: 3,
    done: 25,
    total: 100,
    log: [{ time: started, text: 'downloading' }],
  }
  const at = (seconds: number) => Date.parse(started) + seconds * 1000
  expect(timeLeft(live, at(10))).toBe(30_000)
  expect(timeLeft(live, at(1)), 'too early to tell').toBeUndefined()
  expect(timeLeft({ ...live, total: 0 }, at(10))).toBeUndefined()
  expect(timeLeft({ ...live, log: [] }, at(10))).toBeUndefined()
})

test('allocatable memory excludes the host reserve', () => {
  const node = {
    spec: { cpu_overcommit: 4, memory_overcommit: 1, memory_reserved: 2 ** 30 },
    status: { report: { cpus: 2, memory: 4 * 2 ** 30 } },
  } as unknown as Node
  expect(capacityOf(node)).toEqual({ cpu: 8000, memory: 3 * 2 ** 30 })
})

test('a change shows both values, or only the one added or removed', () => {
  const cpus = { field: 'spec.cpus', before: 2, after: 4 }
  expect([changeText(cpus), difference(cpus)]).toEqual(['cpus 2 → 4', '2 → 4'])
  expect(changeText({ field: 'spec.os', after: 'linux' })).toBe('os linux')
  expect(changeText({ field: 'meta.labels.tier', before: 'web' })).toBe('no meta.labels.tier')
})

test('a history is searched by whole days', () => {
  const query = new URLSearchParams(
    queryOf({ since: '2026-01-31', until: '2026-01-31', actor: ' ana ', object: '' }, '7'),
  )
  const span = Date.parse(query.get('until') ?? '') - Date.parse(query.get('since') ?? '')
  expect([span, query.get('actor'), query.has('object'), query.get('page_token')]).toEqual([
    86_400_000,
    'ana',
    false,
    '7',
  ])
})

test('node resources are shown as allocated, allocatable and physical', () => {
  const node = {
    spec: { cpu_overcommit: 4, memory_overcommit: 1, memory_reserved: 2 ** 30 },
    status: {
      report: { cpus: 16, memory: 64 * 2 ** 30 },
      allocated: { cpu: 14_000, memory: 2 ** 33 },
    },
  } as unknown as Node
  expect(allocationText(allocationOf([node], 'cpu'), 'cpu')).toBe(
    '14 allocated / 64 allocatable / 16 physical',
  )
  expect(allocationText(allocationOf([node, node], 'memory'), 'memory')).toBe(
    '16 GiB allocated / 126 GiB allocatable / 128 GiB physical',
  )
})
