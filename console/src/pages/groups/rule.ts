// Describes a placement group's policy.
import type { Group } from '../../api/types'

/** For example, `anti-affinity by node`. */
export function ruleOf({ spec }: Pick<Group, 'spec'>): string {
  const where = spec.over === 'zone' ? 'in one zone' : 'on one node'
  const rule = spec.policy === 'affinity' ? `all ${where}` : `no two ${where}`
  return spec.preferred ? `${rule}, if it can be` : rule
}
