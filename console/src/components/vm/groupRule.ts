// Describes a placement group's policy.
import type { Group } from '../../api/types'

/** For example, `anti-affinity by node`. */
export function ruleOf({ spec }: Pick<Group, 'spec'>): string {
  const rule = `${spec.policy === 'affinity' ? 'affinity' : 'anti-affinity'} by ${spec.over}`
  return spec.preferred ? `${rule} (soft)` : rule
}
