// The console's pages, grouped as the sidebar shows them. The sidebar, tabs, search and keyboard shortcuts all read this table.
import {
  Activity,
  Archive,
  Bell,
  ChartLine,
  CircleGauge,
  Database,
  Disc3,
  Gauge,
  Group,
  HardDrive,
  Import,
  LifeBuoy,
  ListTree,
  Monitor,
  Network,
  Scaling,
  Server,
  Settings,
  Split,
  TrendingUp,
  Users,
  type LucideIcon,
} from 'lucide-react'

export interface NavPage {
  to: string
  /** Another path of the same page. */
  alias?: string
  label: string
  /** Additional search terms. */
  keywords?: string
  /** The shortcut is `g` followed by this key. */
  key?: string
  /** Shown only to users with a system-wide role. */
  system?: boolean
}

/** A sidebar link. It opens its first page; several pages are shown as tabs. */
export interface NavEntry {
  label: string
  icon: LucideIcon
  to: string
  pages: NavPage[]
}

export interface NavGroup {
  label?: string
  entries: NavEntry[]
}

export function navigation(project: string, systemRole: boolean): NavGroup[] {
  const base = `/p/${project}`
  const tabs = (label: string, icon: LucideIcon, all: NavPage[]): NavEntry[] => {
    const pages = all.filter((page) => systemRole || !page.system)
    return pages[0] ? [{ label, icon, to: pages[0].to, pages }] : []
  }
  const single = (icon: LucideIcon, page: NavPage) => tabs(page.label, icon, [page])
  const group = (label: string | undefined, ...entries: NavEntry[][]): NavGroup => ({
    label,
    entries: entries.flat(),
  })
  return [
    group(
      undefined,
      single(CircleGauge, {
        to: base,
        label: 'Overview',
        key: 'o',
        keywords: 'dashboard capacity metrics',
      }),
      single(ListTree, {
        to: '/inventory',
        label: 'Inventory',
        keywords: 'all projects tree find',
      }),
    ),
    group(
      'Compute',
      single(Monitor, {
        to: `${base}/vms`,
        label: 'VMs',
        key: 'v',
        keywords: 'virtual machines instances live migration migrate',
      }),
      tabs('Images and templates', Disc3, [
        { to: `${base}/images`, label: 'Images', key: 'i', keywords: 'iso catalog' },
        { to: `${base}/templates`, label: 'Templates', keywords: 'versions' },
      ]),
      tabs('Import', Import, [
        {
          to: `${base}/import-plans`,
          label: 'Import plans',
          keywords: 'vmware vsphere warm migration cutover bulk',
        },
        { to: `${base}/import`, label: 'Import files', keywords: 'ova ovf vmx proxmox libvirt' },
      ]),
      tabs('Auto-scaling', Scaling, [
        {
          to: `${base}/scaling-groups`,
          label: 'Scaling groups',
          keywords: 'autoscaling warm pool rollout',
        },
      ]),
      tabs('Groups and profiles', Group, [
        {
          to: `${base}/groups`,
          label: 'Placement groups',
          key: 'g',
          keywords: 'anti-affinity affinity',
        },
        {
          to: '/profiles',
          label: 'Performance profiles',
          system: true,
          keywords: 'tuning huge pages io_uring ksm',
        },
        {
          to: '/device-classes',
          label: 'Device classes',
          system: true,
          keywords: 'gpu pci usb passthrough vfio sr-iov',
        },
      ]),
    ),
    group(
      'Storage',
      tabs('Volumes', HardDrive, [
        { to: `${base}/volumes`, label: 'Volumes', key: 'd', keywords: 'disks' },
        { to: `${base}/snapshots`, label: 'Snapshots', keywords: 'checkpoints old large' },
      ]),
      tabs('Pools and tiering', Database, [
        { to: '/pools', label: 'Pools', key: 'p', system: true, keywords: 'nfs datastores' },
        { to: '/tiering', label: 'Tiering', system: true, keywords: 'heat hot cold archive moves' },
      ]),
      tabs('Backups', Archive, [
        { to: `${base}/backups`, label: 'Backups', keywords: 'restore boot test' },
        {
          to: `${base}/backup-policies`,
          label: 'Backup policies',
          keywords: 'schedule retention replication',
        },
        { to: `${base}/repositories`, label: 'Repositories', keywords: 's3 prune verify' },
        { to: `${base}/backup-keys`, label: 'Backup keys', keywords: 'export import' },
      ]),
      tabs('Disaster recovery', LifeBuoy, [
        {
          to: `${base}/dr-plans`,
          alias: `${base}/replications`,
          label: 'Plans and replications',
          keywords: 'disaster recovery dr failover failback standby lag rpo rto',
        },
        { to: `${base}/sites`, label: 'Sites', keywords: 'pair second cluster token' },
      ]),
    ),
    group(
      'Network',
      tabs('Networks', Network, [
        {
          to: `${base}/networks`,
          label: 'Networks',
          key: 'w',
          keywords: 'bridges nat subnets vlan vxlan',
        },
        {
          to: `${base}/topology`,
          label: 'Topology',
          keywords: 'diagram connectivity check ports addresses',
        },
        { to: `${base}/security-groups`, label: 'Security groups', keywords: 'firewall rules' },
        {
          to: `${base}/floating-ips`,
          label: 'Floating IPs',
          keywords: 'public elastic addresses port forwards',
        },
        { to: '/address-pools', label: 'Address pools', system: true, keywords: 'ranges ipam' },
        {
          to: '/uplinks',
          label: 'Uplinks',
          system: true,
          keywords: 'nics bond lacp mtu macvtap',
        },
      ]),
      single(Split, {
        to: `${base}/load-balancers`,
        label: 'Load balancers',
        keywords: 'lb proxy ddos tls acme',
      }),
    ),
    group(
      'Monitoring',
      tabs('Dashboards', ChartLine, [
        {
          to: `${base}/dashboards/cluster`,
          label: 'Cluster charts',
          system: true,
          keywords: 'dashboard',
        },
        {
          to: `${base}/dashboards/node`,
          label: 'Node charts',
          system: true,
          keywords: 'dashboard',
        },
        {
          to: `${base}/dashboards/storage`,
          label: 'Storage charts',
          system: true,
          keywords: 'dashboard latency',
        },
        { to: `${base}/dashboards/project`, label: 'Project charts', keywords: 'dashboard' },
        { to: `${base}/dashboards/vm`, label: 'VM charts', keywords: 'dashboard' },
        { to: `${base}/saved-dashboards`, label: 'Saved dashboards' },
        { to: `${base}/explore`, label: 'Query explorer', keywords: 'promql prometheus' },
      ]),
      tabs('Alerts', Bell, [
        { to: `${base}/alerts`, label: 'Alerts' },
        { to: `${base}/anomalies`, label: 'Anomalies', keywords: 'noisy neighbour cause' },
        { to: `${base}/alert-rules`, label: 'Alert rules' },
        {
          to: `${base}/alert-routes`,
          label: 'Alert routes',
          keywords: 'webhook slack e-mail alertmanager notifications',
        },
        { to: `${base}/silences`, label: 'Silences', keywords: 'mute' },
      ]),
      tabs('Forecasts', TrendingUp, [
        { to: `${base}/forecasts`, label: 'Forecasts', keywords: 'prediction' },
        {
          to: `${base}/right-sizing`,
          label: 'Right-sizing',
          keywords: 'recommendations idle workload class',
        },
        { to: '/capacity', label: 'Capacity planning', system: true, keywords: 'run out growth' },
        { to: '/models', label: 'Models', system: true, keywords: 'machine learning training' },
      ]),
      tabs('Activity', Activity, [
        { to: `${base}/tasks`, label: 'Tasks', key: 't', keywords: 'jobs' },
        { to: `${base}/events`, label: 'Events', key: 'e' },
        { to: '/history', label: 'Audit log', system: true, keywords: 'history' },
        { to: '/history/tasks', label: 'Task history', system: true },
        { to: '/history/events', label: 'Event history', system: true },
      ]),
    ),
    group(
      'Cluster',
      tabs('Nodes', Server, [
        {
          to: '/nodes',
          label: 'Nodes',
          key: 'n',
          system: true,
          keywords: 'hosts drain maintenance fence power bmc ipmi redfish metrics',
        },
        { to: '/updates', label: 'Updates', system: true, keywords: 'patch upgrade hosts reboot' },
        {
          to: '/high-availability',
          label: 'High availability',
          system: true,
          keywords: 'ha failover timeout',
        },
        {
          to: '/validations',
          label: 'Validation',
          system: true,
          keywords: 'validate acceptance test report',
        },
        {
          to: '/hypervisors',
          label: 'Hypervisors',
          system: true,
          keywords: 'vmware vsphere vcenter esxi hyper-v adopt',
        },
        {
          to: '/cluster',
          label: 'Quorum',
          system: true,
          keywords: 'raft members voters upgrade shutdown support bundle',
        },
        {
          to: '/placement',
          label: 'Scheduler',
          system: true,
          keywords: 'placement rebalance balance',
        },
      ]),
    ),
    group(
      'Administration',
      tabs('Projects and quotas', Gauge, [
        { to: '/quotas', label: 'Quotas', system: true, keywords: 'rate limits' },
        { to: `${base}/usage`, label: 'Usage', keywords: 'billing metering' },
        { to: '/organizations', label: 'Organizations', keywords: 'tenants' },
      ]),
      tabs('Users and access', Users, [
        { to: '/users', label: 'Users', key: 'u', keywords: 'service accounts' },
        { to: '/access', label: 'Role grants', key: 'a', keywords: 'rbac bindings permissions' },
        { to: '/roles', label: 'Roles', keywords: 'rbac permissions' },
        { to: '/tokens', label: 'Tokens', keywords: 'api keys sessions' },
        {
          to: '/providers',
          label: 'Identity providers',
          system: true,
          keywords: 'sso single sign-on oidc oauth github',
        },
      ]),
      single(Settings, {
        to: '/settings',
        label: 'Settings',
        keywords: 'password two-factor authentication 2fa mfa totp backup encryption key theme',
      }),
    ),
  ].filter(({ entries }) => entries.length > 0)
}

export const entriesOf = (groups: NavGroup[]) => groups.flatMap((group) => group.entries)

export const pagesOf = (groups: NavGroup[]) => entriesOf(groups).flatMap((entry) => entry.pages)

/** The page that a path belongs to: `/nodes/n1/logs` belongs to Nodes. The overview has no subpages. */
export function pageAt(groups: NavGroup[], pathname: string): NavPage | undefined {
  const path = pathname.replace(/%3A/gi, ':').replace(/\/$/, '')
  const matches = pagesOf(groups).filter(({ to, alias = to, label }) =>
    [to, alias].some((own) => path === own || (label !== 'Overview' && path.startsWith(`${own}/`))),
  )
  return matches.sort((a, b) => b.to.length - a.to.length)[0]
}
