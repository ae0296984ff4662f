// Groups the cluster's VMs by node or by project.
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'

export type Grouping = 'node' | 'project'

export interface Branch {
  /** Empty for the VMs that have no node. */
  name: string
  vms: Vm[]
}

const byName = new Intl.Collator('en', { numeric: true }).compare

export const nodeOf = (vm: Vm): string => vm.status.placement?.node ?? ''

/** `names` are the nodes or projects, which are listed even if they have no VMs. */
export function branches(vms: readonly Vm[], grouping: Grouping, names: string[]): Branch[] {
  const sorted = vms.toSorted((a, b) => byName(a.meta.name, b.meta.name))
  const groups = Map.groupBy(sorted, grouping === 'node' ? nodeOf : projectOf)
  return [...new Set([...names, ...groups.keys()])]
    .sort((a, b) => Number(!a) - Number(!b) || byName(a, b))
    .map((name) => ({ name, vms: groups.get(name) ?? [] }))
}
