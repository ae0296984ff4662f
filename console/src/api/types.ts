// Aliases for the API types. `schema.d.ts` is generated from the server's OpenAPI document (`npm run types`).
import type { components } from './schema'

type S = components['schemas']

/** A type as the server sends it: fields with defaults are always present, and only nullable fields are optional. */
type Sent<T> = T extends readonly (infer U)[]
  ? Sent<U>[]
  : T extends object
    ? { [K in keyof T as null extends T[K] ? never : K]-?: Sent<T[K]> } & {
        [K in keyof T as null extends T[K] ? K : never]?: Sent<T[K]>
      }
    : T

export type KindName =
  | 'load-balancer'
  | 'port'
  | 'security-group'
  | 'floating-ip'
  | 'address-pool'
  | 'uplink'
  | 'vm'
  | 'volume'
  | 'image'
  | 'network'
  | 'snapshot'
  | 'group'
  | 'task'
  | 'node'
  | 'pool'
  | 'project'
  | 'token'
  | 'user'
  | 'repository'
  | 'backup'
  | 'backup-key'
  | 'backup-job'
  | 'backup-policy'
  | 'boot-test'
  | 'dr-plan'
  | 'site'
  | 'replication'
  | 'alert'
  | 'alert-rule'
  | 'alert-route'
  | 'silence'
  | 'dashboard'
  | 'model'
  | 'bmc'
  | 'validation'
  | 'hypervisor'
  | 'bulk-import'
  | 'discovered-vm'
  | 'tiering-policy'
  | 'template'
  | 'scaling-group'
  | 'organization'
  | 'role'
  | 'grant'
  | 'quota'
  | 'provider'
  | 'profile'
  | 'device-class'

/** An empty set of labels is left out. */
export type Meta = Sent<Omit<S['Meta'], 'labels' | 'annotations'>> &
  Pick<S['Meta'], 'labels' | 'annotations'>
export interface Obj<Spec = unknown, Status = unknown> {
  meta: Meta
  spec: Spec
  status: Status
}
export type AnyObject = Obj
export type ObjectRef = S['ObjectRef']

export interface Page<T> {
  items: T[]
  next_page_token?: string | null
  revision: number
  unreadable?: Unreadable[]
}
export type Unreadable = S['Unreadable']

export type Vm = Obj<Sent<S['VmSpec']>, Sent<S['VmStatus']>>
export type VmDraft = S['VmDraft']
export type VmPatch = S['VmPatch']
export type VmSpec = S['VmSpec']
export type VmState = S['VmState']
export type CloudInit = S['CloudInit']
export type Disk = S['Disk']
export type Nic = S['Nic']
export type Cdrom = S['Cdrom']
export type CpuModel = S['CpuModel']
export type Firmware = S['Firmware']
export type Preset = S['Preset']
export type PortForward = S['PortForward']
export type RestartPolicy = S['RestartPolicy']
export type Ha = S['Ha']
export type NumaPolicy = S['NumaPolicy']

export type Volume = Obj<Sent<S['VolumeSpec']>, Sent<S['VolumeStatus']>>
export type VolumeDraft = S['VolumeDraft']
/** An image stored on a single node has no `copies`. */
type ImageStatus = Sent<Omit<S['ImageStatus'], 'copies'>> & Pick<S['ImageStatus'], 'copies'>
export type Image = Obj<Sent<S['ImageSpec']>, ImageStatus>
export type ImageDraft = S['ImageDraft']
export type Catalogue = S['Catalogue']
export type CatalogueEntry = S['CatalogueEntry']
export type Network = Obj<Sent<S['NetworkSpec']>, Sent<S['NetworkStatus']>>
export type LoadBalancer = Obj<Sent<S['LoadBalancerSpec']>, Sent<S['LoadBalancerStatus']>>
export type LoadBalancerTraffic = Sent<S['LoadBalancerTraffic']>
export type Port = Obj<Sent<S['PortSpec']>, Sent<S['PortStatus']>>
export type SecurityGroup = Obj<Sent<S['SecurityGroupSpec']>, Sent<S['SecurityGroupStatus']>>
export type FloatingIp = Obj<Sent<S['FloatingIpSpec']>, Sent<S['FloatingIpStatus']>>
export type AddressPool = Obj<Sent<S['AddressPoolSpec']>, Sent<S['AddressPoolStatus']>>
/** An empty list of overrides is left out. */
type UplinkSpec = Sent<Omit<S['UplinkSpec'], 'overrides'>> & {
  overrides?: Sent<S['UplinkOverride']>[]
}
export type Uplink = Obj<UplinkSpec, Sent<S['UplinkStatus']>>
export type GroupSpec = S['GroupSpec']
export type Group = Obj<Sent<S['GroupSpec']>, Sent<S['GroupStatus']>>
export type Project = Obj<Sent<S['ProjectSpec']>>
export type Model = Obj<Sent<S['ModelSpec']>, Sent<S['ModelStatus']>>
export type Profile = Obj<Sent<S['ProfileSpec']>, Sent<S['ProfileStatus']>>
export type DeviceClass = Obj<Sent<S['DeviceClassSpec']>, Sent<S['DeviceClassStatus']>>
export type Bmc = Obj<Sent<S['BmcSpec']>, Sent<S['BmcStatus']>>
/** Empty lists are omitted. */
export type ValidationSpec = S['ValidationSpec']
export type Validation = Obj<ValidationSpec, Sent<S['ValidationStatus']>>
export type ValidationState = S['ValidationState']
export type ValidationRun = Sent<S['ValidationRun']>
export type ValidationCheck = Sent<S['ValidationCheck']>
export type ValidationCheckResult = S['ValidationCheckResult']
export type Hypervisor = Obj<Sent<S['HypervisorSpec']>, Sent<S['HypervisorStatus']>>
export type DiscoveredVm = Obj<Sent<S['DiscoveredVmSpec']>, Sent<S['DiscoveredVmStatus']>>
/** The server omits `encrypt_volumes` while it is false. */
type PoolSpec = Omit<Sent<S['PoolSpec']>, 'encrypt_volumes'> &
  Pick<S['PoolSpec'], 'encrypt_volumes'>
export type Pool = Obj<PoolSpec, Sent<S['PoolStatus']>>
/** The server omits `conditions` while there are none. */
type NodeStatus = Omit<Sent<S['NodeStatus']>, 'conditions'> & Pick<S['NodeStatus'], 'conditions'>
export type Node = Obj<Sent<S['NodeSpec']>, NodeStatus>
export type NodePatch = S['NodePatch']
export type HostNic = S['HostNic']
export type Token = Obj<Sent<S['TokenSpec']>>
export type NewToken = S['NewToken']
export type User = Obj<Sent<S['UserSpec']>, Sent<S['UserStatus']>>
export type UserSpec = S['UserSpec']
/** Empty fields are omitted. */
export type Quota = Obj<S['QuotaSpec'], S['QuotaStatus']>
export type Organization = Obj<Sent<S['OrganizationSpec']>>
export type Role = Obj<Sent<S['RoleSpec']>>
export type GrantSpec = S['GrantSpec']
export type Grant = Obj<Sent<GrantSpec>>
export type Provider = Obj<Sent<S['ProviderSpec']>, Sent<S['ProviderStatus']>>
export type GroupRole = S['GroupRole']
export type Snapshot = Obj<Sent<S['SnapshotSpec']>, Sent<S['SnapshotStatus']>>

export type Repository = Obj<Sent<S['RepositorySpec']>, Sent<S['RepositoryStatus']>>
export type Backup = Obj<Sent<S['BackupSpec']>, Sent<S['BackupStatus']>>
export type BackupKey = Obj<Sent<S['BackupKeySpec']>, Sent<S['BackupKeyStatus']>>
export type BackupJob = Obj<Sent<S['BackupJobSpec']>, Sent<S['BackupJobStatus']>>
export type BackupPolicy = Obj<Sent<S['BackupPolicySpec']>, Sent<S['BackupPolicyStatus']>>
export type BootTest = Obj<Sent<S['BootTestSpec']>, Sent<S['BootTestStatus']>>
export type BulkImport = Obj<Sent<S['BulkImportSpec']>, Sent<S['BulkImportStatus']>>
export type BulkImportCheck = Sent<S['BulkImportCheck']>
export type BulkImportProgress = Sent<S['BulkImportProgress']>
export type ImportedVm = Sent<S['ImportedVm']>
export type DrPlan = Obj<Sent<S['DrPlanSpec']>, Sent<S['DrPlanStatus']>>
export type Site = Obj<Sent<S['SiteSpec']>, Sent<S['SiteStatus']>>
type ReplicationSpec = Sent<Omit<S['ReplicationSpec'], 'vms' | 'exclude_disks'>> &
  Pick<S['ReplicationSpec'], 'vms' | 'exclude_disks'>
export type Replication = Obj<ReplicationSpec, Sent<S['ReplicationStatus']>>

export type Template = Obj<Sent<S['TemplateSpec']>, Sent<S['TemplateStatus']>>
export type TieringPolicy = Obj<Sent<S['TieringPolicySpec']>, Sent<S['TieringPolicyStatus']>>
export type TieringReport = Sent<S['TieringReport']>
export type AvailableActions = Sent<S['AvailableActions']>
export type VolumeHeat = Sent<S['VolumeHeat']>
export type ScalingGroup = Obj<Sent<S['ScalingGroupSpec']>, Sent<S['ScalingGroupStatus']>>
export type ScalingSimulation = S['ScalingSimulation']
export type ImportPlan = S['ImportPlan']

export type MetricSample = S['Figure']
export type Metrics = S['Figures']
export type MetricSummary = S['FigureSummary']
export type MetricList = S['FigureList']
export type GuestFilesystemList = S['GuestFilesystemList']
export type RecoveryVerdict = S['RecoveryVerdict']
export type VmRecovery = S['VmRecovery']
export type VmRecoveryList = S['VmRecoveryList']
export type HealthProblem = S['HealthProblem']
export type HealthProblemList = S['HealthProblemList']

export type Task = Obj<Sent<S['TaskSpec']>, Sent<S['TaskStatus']>>
export type TaskState = S['TaskState']
export type Live = Sent<S['Live']>
export type LogLine = S['LogLine']
export type MigrationStats = Sent<S['Passage']>

export type Alert = Obj<S['AlertSpec'], S['AlertStatus']>
export type AlertRule = Obj<S['AlertRuleSpec'], S['AlertRuleStatus']>
export type AlertRoute = Obj<S['AlertRouteSpec'], S['AlertRouteStatus']>
export type Silence = Obj<S['SilenceSpec'], S['SilenceStatus']>
export type DashboardPanel = S['DashboardPanel']
export type Dashboard = Obj<{ panels: DashboardPanel[] }>
export type Trace = S['Trace']

export type Level = S['Level']
export type ClusterEvent = Sent<S['Event']>
export type AuditEntry = S['AuditEntry']
export type UsageReport = S['UsageReport']
export type Consumption = S['Consumption']
export type Verification = S['Verification']

export type DiskBus = S['DiskBus']

export type Explanation = S['Explanation']
export type NodeFit = S['NodeFit']
export type PlacementDryRun = S['Rehearsal']
export type Balance = S['Balance']
export type BulkMigrateRequest = S['BulkMigrateRequest']
export type ClusterVersion = S['ClusterVersion']
export type NodeUpdate = S['NodeUpdate']
export type KeyStatus = S['KeyStatus']
export type ClusterView = S['ClusterView']
export type MemberView = S['MemberView']
export type MemberRole = S['MemberRole']
export type JoinTokenSpec = S['JoinTokenSpec']
export type NewJoinToken = S['NewJoinToken']

export type DeletePreview = S['DeletePreview']
export type PrunePreview = S['PrunePreview']
export type DrainRequest = S['DrainRequest']
export type StopRequest = S['StopRequest']
export type Ticket = S['Ticket']
export type TicketRequest = S['TicketRequest']
export type Session = S['Session']
export type Account = S['Account']
export type SignIn = S['SignIn']
export type SignInAttempt = S['SignInAttempt']
export type SignInProviders = S['SignInProviders']
export type SignInLink = S['SignInLink']
export type SecondFactorOffer = S['SecondFactorOffer']
export type SecondFactorChoice = S['SecondFactorChoice']
export type RecoveryCodes = S['RecoveryCodes']
export type System = S['System']

/** The object type behind each kind. */
export interface Kinds {
  vm: Vm
  volume: Volume
  image: Image
  network: Network
  port: Port
  'security-group': SecurityGroup
  'floating-ip': FloatingIp
  'address-pool': AddressPool
  uplink: Uplink
  'load-balancer': LoadBalancer
  snapshot: Snapshot
  repository: Repository
  backup: Backup
  'backup-key': BackupKey
  'backup-job': BackupJob
  'backup-policy': BackupPolicy
  'boot-test': BootTest
  'dr-plan': DrPlan
  site: Site
  replication: Replication
  template: Template
  'scaling-group': ScalingGroup
  'tiering-policy': TieringPolicy
  group: Group
  task: Task
  alert: Alert
  'alert-rule': AlertRule
  'alert-route': AlertRoute
  silence: Silence
  dashboard: Dashboard
  node: Node
  pool: Pool
  model: Model
  bmc: Bmc
  validation: Validation
  hypervisor: Hypervisor
  'bulk-import': BulkImport
  'discovered-vm': DiscoveredVm
  profile: Profile
  'device-class': DeviceClass
  project: Project
  token: Token
  user: User
  organization: Organization
  role: Role
  grant: Grant
  quota: Quota
  provider: Provider
}
