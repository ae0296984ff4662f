// API paths and display names of each resource kind.
import type { KindName } from './types'

const PLURALS: Record<KindName, string> = {
  'load-balancer': 'load-balancers',
  port: 'ports',
  'security-group': 'security-groups',
  'floating-ip': 'floating-ips',
  'address-pool': 'address-pools',
  uplink: 'uplinks',
  vm: 'vms',
  volume: 'volumes',
  image: 'images',
  network: 'networks',
  snapshot: 'snapshots',
  group: 'groups',
  task: 'tasks',
  node: 'nodes',
  bmc: 'bmcs',
  validation: 'validations',
  pool: 'pools',
  profile: 'profiles',
  'device-class': 'device-classes',
  project: 'projects',
  token: 'tokens',
  user: 'users',
  repository: 'repositories',
  backup: 'backups',
  'backup-key': 'backup-keys',
  'backup-job': 'backup-jobs',
  'backup-policy': 'backup-policies',
  'boot-test': 'boot-tests',
  'dr-plan': 'dr-plans',
  site: 'sites',
  replication: 'replications',
  alert: 'alerts',
  'alert-rule': 'alert-rules',
  'alert-route': 'alert-routes',
  silence: 'silences',
  dashboard: 'dashboards',
  model: 'models',
  hypervisor: 'hypervisors',
  'bulk-import': 'bulk-imports',
  'discovered-vm': 'discovered-vms',
  'tiering-policy': 'tiering-policies',
  template: 'templates',
  'scaling-group': 'scaling-groups',
  organization: 'organizations',
  role: 'roles',
  grant: 'grants',
  quota: 'quotas',
  provider: 'providers',
}
const CLUSTER_WIDE: ReadonlySet<KindName> = new Set([
  'address-pool',
  'uplink',
  'hypervisor',
  'discovered-vm',
  'model',
  'node',
  'bmc',
  'validation',
  'pool',
  'profile',
  'device-class',
  'project',
  'token',
  'user',
  'organization',
  'role',
  'grant',
  'quota',
  'repository',
  'tiering-policy',
  'provider',
])

export const ALL_KINDS = Object.keys(PLURALS) as KindName[]

export function plural(kind: KindName): string {
  return PLURALS[kind]
}

export function isClusterWide(kind: KindName): boolean {
  return CLUSTER_WIDE.has(kind)
}

/** The project part of a cache key: cluster-wide kinds have none. */
export function scopeOf(kind: KindName, project: string | null | undefined): string {
  return isClusterWide(kind) ? '-' : (project ?? 'default')
}

export function listPath(kind: KindName, project: string): string {
  const end = PLURALS[kind]
  return isClusterWide(kind) ? `/v1/${end}` : `/v1/projects/${encodeURIComponent(project)}/${end}`
}

export function objectPath(kind: KindName, project: string, name: string): string {
  return `${listPath(kind, project)}/${encodeURIComponent(name)}`
}

/** Parses a singular or plural kind name. */
export function readKind(text: string): KindName | undefined {
  return ALL_KINDS.find((kind) => kind === text || PLURALS[kind] === text)
}

/** The kind's name as used in a sentence. */
export function displayKind(kind: string): string {
  if (kind === 'dr-plan') return 'DR plan'
  if (kind === 'bmc') return 'BMC'
  if (kind === 'bulk-import') return 'import plan'
  return kind === 'vm' ? 'VM' : kind.replaceAll('-', ' ').replace(/ ip$/, ' IP')
}

/** An object's name as used in a sentence: `VM web`. A cluster-wide target has no kind prefix. */
export function called({ kind, name }: { kind: string; name: string }): string {
  return kind === 'cluster' ? name : `${displayKind(kind)} ${name}`
}

export function displayPlural(kind: KindName): string {
  if (kind === 'bulk-import') return 'import plans'
  if (kind === 'bmc') return 'BMCs'
  return kind === 'vm' ? 'VMs' : PLURALS[kind].replaceAll('-', ' ').replace(/ ips$/, ' IPs')
}
