// Maps an object reference to its console URL.
import { readKind } from '../api/kinds'
import type { ObjectRef, Task } from '../api/types'

/** `undefined` for kinds without a page. */
export function refHref(ref: ObjectRef): string | undefined {
  const base = `/p/${ref.project ?? 'default'}`
  if (ref.kind === 'cluster') return '/placement'
  switch (readKind(ref.kind)) {
    case 'vm':
      return `${base}/vms/${ref.name}`
    case 'volume':
      return `${base}/volumes?q=${ref.name}`
    case 'image':
      return `${base}/images?q=${ref.name}`
    case 'network':
      return `${base}/networks`
    case 'uplink':
      return `/uplinks/${ref.name}`
    case 'group':
      return `${base}/groups`
    case 'backup':
      return `${base}/backups/${ref.name}`
    case 'backup-policy':
      return `${base}/backup-policies/${ref.name}`
    case 'bulk-import':
      return `${base}/import-plans/${ref.name}`
    case 'dr-plan':
      return `${base}/dr-plans/${ref.name}`
    case 'replication':
      return `${base}/replications/${ref.name}`
    case 'site':
      return `${base}/sites`
    case 'alert':
      return `${base}/alerts`
    case 'template':
      return `${base}/templates?q=${ref.name}`
    case 'scaling-group':
      return `${base}/scaling-groups/${ref.name}`
    case 'node':
      return `/nodes/${ref.name}`
    case 'bmc':
      return `/nodes/${ref.name}/power`
    case 'validation':
      return `/validations/${ref.name}`
    case 'hypervisor':
      return `/hypervisors/${ref.name}`
    case 'pool':
      return `/pools/${ref.name}`
    case 'alert-rule':
      return `${base}/alert-rules`
    case 'alert-route':
      return `${base}/alert-routes`
    case 'backup-key':
      return `${base}/backup-keys`
    case 'repository':
      return `${base}/repositories`
    case 'floating-ip':
      return `${base}/floating-ips`
    case 'load-balancer':
      return `${base}/load-balancers/${ref.name}`
    case 'task':
      return `${base}/tasks/${ref.name}`
    case 'provider':
      return '/providers'
    case 'quota':
      return '/quotas'
    default:
      return undefined
  }
}

/** The page of a task's target. The cluster is the target of both rebalancing and the operations on all hosts. */
export function taskTargetHref({ spec }: Task): string | undefined {
  if (spec.action === 'update') return '/updates'
  return spec.action === 'shutdown' ? '/cluster' : refHref(spec.target)
}
