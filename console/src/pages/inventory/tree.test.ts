import { expect, test } from 'vitest'
import type { Vm } from '../../api/types'
import { branches, type Grouping } from './tree'

const vm = (project: string, name: string, node?: string) =>
  ({ meta: { project, name }, status: { placement: { node } } }) as Vm

test('empty nodes are listed, and VMs without a node come last', () => {
  const vms = [vm('shop', 'web-10', 'n2'), vm('lab', 'web-9', 'n2'), vm('lab', 'big')]
  const names = (grouping: Grouping, all: string[]) =>
    branches(vms, grouping, all).map(({ name, vms }) => [name, vms.map(({ meta }) => meta.name)])
  expect(names('node', ['n2', 'n1'])).toEqual([
    ['n1', []],
    ['n2', ['web-9', 'web-10']],
    ['', ['big']],
  ])
  expect(names('project', [])).toEqual([
    ['lab', ['big', 'web-9']],
    ['shop', ['web-10']],
  ])
})
