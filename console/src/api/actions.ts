// One function per API action. Each returns once the request is accepted; the resulting task appears in the drawer.
import { cacheObject, cacheTask } from './cache'
import { noteRenewal, request, send } from './client'
import { objectPath } from './kinds'
import { createFromDraft, createObject, patchLatestSpec } from './objects'
import type { Schemas } from './requestTypes'
import type {
  DeletePreview,
  DiskBus,
  DrainRequest,
  GrantSpec,
  ImageDraft,
  JoinTokenSpec,
  KindName,
  NewJoinToken,
  NewToken,
  Node,
  ObjectRef,
  Quota,
  RecoveryCodes,
  SecondFactorChoice,
  SecondFactorOffer,
  SignIn,
  SignInLink,
  StopRequest,
  Task,
  Ticket,
  TicketRequest,
  User,
  Vm,
  VmDraft,
  Volume,
  VolumeDraft,
} from './types'

export type VmVerb = 'start' | 'stop' | 'restart' | 'reset' | 'pause' | 'resume' | 'suspend'

export async function vmVerb(vm: Vm, verb: VmVerb, body?: StopRequest): Promise<Task> {
  return startTask(vm, verb, body ?? {})
}

/** Restores the VM to `snapshot` (named without the VM prefix). `stop` stops a running VM first and restarts it afterwards. */
export function restoreVm(
  vm: Vm,
  snapshot: string,
  options: { stop: boolean; hardware?: boolean; memory?: boolean },
): Promise<Task> {
  return startTask(vm, 'restore', { snapshot, ...options })
}

/** Clones the VM as `name`, from its current disks or from `snapshot` (named without the VM prefix). */
export function cloneVm(
  vm: Vm,
  name: string,
  snapshot: string | undefined,
  start: boolean,
  noLabels: boolean,
  overrides?: Schemas['VmOverrides'],
): Promise<Task> {
  return startTask(vm, 'clone', {
    name,
    snapshot,
    run: start ? 'running' : 'stopped',
    no_labels: noLabels,
    overrides,
  })
}

/** Without `to`, the scheduler chooses the node. Without `pool`, disks move to pools of the same name. */
export function migrateVm(
  vm: Vm,
  options: {
    to?: string
    pool?: string
    max_downtime_ms?: number
    deadline?: number
    mode?: string
    bandwidth?: number
    allow_qemu_defects?: boolean
  },
): Promise<Task> {
  return startTask(vm, 'migrate', options)
}

async function startTask(vm: Vm, verb: string, body: object): Promise<Task> {
  const path = `${objectPath('vm', vm.meta.project ?? '', vm.meta.name)}/${verb}`
  const task = await request<Task>('POST', path, { body })
  cacheTask(task)
  return task
}

/** `key` is the idempotency key: repeating it creates no second VM. */
export const createVm = (project: string, draft: VmDraft, key: string) =>
  createFromDraft('vm', project, draft, key)

/** `name` is the snapshot's name without the VM prefix. */
export const createSnapshot = (
  vm: Vm,
  name: string,
  spec: { description?: string; memory?: boolean },
) =>
  createFromDraft('snapshot', vm.meta.project ?? '', {
    meta: { name: `${vm.meta.name}.${name}` },
    spec: { vm: vm.meta.name, ...spec },
  })

export const createVolume = (project: string, draft: VolumeDraft) =>
  createFromDraft('volume', project, draft)

export const createImage = (project: string, draft: ImageDraft) =>
  createFromDraft('image', project, draft)

export async function changeReplica(
  { meta }: Volume,
  verb: 'move-replica' | 'promote',
  node: string,
): Promise<void> {
  await request('POST', `${objectPath('volume', meta.project ?? '', meta.name)}/${verb}`, {
    body: { node },
  })
}

export async function verifyVolume({ meta }: Volume): Promise<void> {
  await request('POST', `${objectPath('volume', meta.project ?? '', meta.name)}/verify`)
}

export async function rotateVolumeKey({ meta }: Volume): Promise<void> {
  await request('POST', `${objectPath('volume', meta.project ?? '', meta.name)}/rotate-key`)
}

export async function moveVolume(
  { meta }: Volume,
  body: { pool: string; bandwidth?: number; cluster_size?: number; reset_change_tracking: boolean },
): Promise<void> {
  cacheTask(
    await request<Task>('POST', `${objectPath('volume', meta.project ?? '', meta.name)}/move`, {
      body,
    }),
  )
}

/** `role` limits the token's permissions. */
export const createToken = (name: string, description: string, expires?: string, role?: string) =>
  createFromDraft<'token', NewToken>('token', '', {
    meta: { name },
    spec: { purpose: 'api', description, expires, role },
  })

/** Sets the given limits and keeps the others. `known` means that the quota already exists. */
export async function setQuota(holder: string, spec: Quota['spec'], known: boolean): Promise<void> {
  if (known) await patchLatestSpec('quota', '', holder, spec)
  else await createObject('quota', '', holder, spec)
}

/** Grants a role to a user. */
export const createGrant = (spec: GrantSpec) => createFromDraft('grant', '', { meta: {}, spec })

/** A disabled user cannot sign in. */
export async function disableUser(user: User, disabled: boolean): Promise<void> {
  await patchLatestSpec('user', '', user.meta.name, { disabled })
}

/** Returns a link to set a new password. Revokes the current password and all sessions. */
export const resetPassword = (name: string, second_factor = false) =>
  request<SignInLink>('POST', `${objectPath('user', '', name)}/reset-password`, {
    body: { second_factor },
  })

/** Clears the failed sign-in attempts. */
export async function unlockUser(user: User): Promise<void> {
  cacheObject(
    'user',
    await request<User>('POST', `${objectPath('user', '', user.meta.name)}/unlock`, { body: {} }),
  )
}

/** Creates a join token with a random name. Its secret is passed to `novacron cluster join`. */
export function createJoinToken(spec: JoinTokenSpec): Promise<NewJoinToken> {
  const name = `join-${crypto.randomUUID().slice(0, 8)}`
  return request<NewJoinToken>('POST', '/v1/join-tokens', { body: { meta: { name }, spec } })
}

/** Hot-plugs the volume if the VM is running. Without `bus`, the VM's preset selects it. */
export async function attach(
  project: string,
  vm: string,
  volume: string,
  bus?: DiskBus,
): Promise<void> {
  cacheTask(
    await request<Task>('POST', `${objectPath('vm', project, vm)}/attach`, {
      body: { volume, bus },
    }),
  )
}

export async function detach(project: string, vm: string, volume: string): Promise<void> {
  cacheTask(
    await request<Task>('POST', `${objectPath('vm', project, vm)}/detach`, { body: { volume } }),
  )
}

/** Stops all guests until the host reboots or `startGuests` is called. */
export const stopGuests = (node: Node, how: StopRequest) => nodeAction(node, 'stop-guests', how)

export const startGuests = (node: Node) => nodeAction(node, 'start-guests', {})

/** Confirms that a lost node is powered off. */
export const fenceNode = (node: Node) => nodeAction(node, 'fence', {})

/** Takes a name, since an alert has only that of its node. */
export async function forgetDisks(node: string): Promise<void> {
  const path = `${objectPath('node', '', node)}/forget-disks`
  cacheObject('node', await request<Node>('POST', path, { body: {} }))
}

async function nodeAction(node: Node, verb: string, body: object): Promise<void> {
  cacheObject(
    'node',
    await request<Node>('POST', `${objectPath('node', '', node.meta.name)}/${verb}`, { body }),
  )
}

/** Migrates all VMs off the node and blocks new placements. Repeating the call updates the options. */
export const drainNode = (node: Node, how: DrainRequest) => nodeTask(node, 'drain', how)

/** Ends maintenance: allows placements again and migrates the drained VMs back. */
export const restoreNode = (node: Node, skipMigrations: boolean) =>
  nodeTask(node, 'restore', { skip_migrations: skipMigrations })

export const changeVote = (member: string, verb: 'promote' | 'demote') =>
  request<unknown>('POST', `/v1/members/${member}/${verb}`, { body: {} })

/** `force` removes the member even if its node still holds VMs or files. */
export const removeMember = (member: string, force: boolean) =>
  request<unknown>('DELETE', `/v1/members/${member}?force=${force}`)

export const activateVersion = () => request<unknown>('POST', '/v1/cluster/activate')

export const testProvider = (name: string, body: Schemas['ProviderTestRequest']) =>
  request<Schemas['ProviderTest']>('POST', `${objectPath('provider', '', name)}/test`, { body })

/** Ends all sessions, including this one. */
export const rotateDataKey = () => request<unknown>('POST', '/v1/cluster/key/rotate', { body: {} })

/** Also rotates the data key. */
export const rotateClusterCa = () => request<unknown>('POST', '/v1/cluster/ca/rotate', { body: {} })

/** Starts the migrations that the scheduler proposes. */
export async function applyBalance(load: string): Promise<void> {
  cacheTask(await request<Task>('POST', '/v1/cluster/balance', { body: { load } }))
}

async function nodeTask(node: Node, verb: string, body: object): Promise<void> {
  cacheTask(
    await request<Task>('POST', `${objectPath('node', '', node.meta.name)}/${verb}`, { body }),
  )
}

/** Discards pending changes by resetting the spec to the running configuration. */
export function revertVm(vm: Vm): Promise<Vm> {
  return request<Vm>('POST', `${objectPath('vm', vm.meta.project ?? '', vm.meta.name)}/revert`, {
    body: {},
  })
}

/** Deletes the memory of a suspended VM, whose next start then boots the guest. */
export function discardSavedState(vm: Vm): Promise<Vm> {
  const path = objectPath('vm', vm.meta.project ?? '', vm.meta.name)
  return request<Vm>('POST', `${path}/discard-saved-state`, { body: {} })
}

/** Sets labels; `null` removes one. */
export async function setLabels(
  kind: KindName,
  project: string,
  name: string,
  labels: Record<string, string | null>,
): Promise<void> {
  await request('PATCH', objectPath(kind, project, name), { body: { meta: { labels } } })
}

/** Renames an object; a snapshot's `name` has no VM prefix. The watch stream updates the lists. */
export async function rename(ref: ObjectRef, name: string): Promise<void> {
  await request('POST', `${refPath(ref)}/rename`, { body: { name } })
}

export function previewDelete(ref: ObjectRef, signal?: AbortSignal): Promise<DeletePreview> {
  return request<DeletePreview>('DELETE', `${refPath(ref)}?dry_run=true`, { signal })
}

export async function remove(
  ref: ObjectRef,
  options: { force: boolean; unprotect: boolean },
): Promise<void> {
  const task = await request<Task | undefined>(
    'DELETE',
    `${refPath(ref)}?force=${options.force}&unprotect=${options.unprotect}`,
  )
  if (task?.meta) cacheTask(task)
}

function refPath(ref: ObjectRef): string {
  return objectPath(ref.kind as KindName, ref.project ?? '', ref.name)
}

export async function cancelTask(task: Task): Promise<void> {
  await request('POST', `${objectPath('task', task.meta.project ?? '', task.meta.name)}/cancel`)
}

export function openTicket(
  project: string,
  vm: string,
  stream: TicketRequest['stream'],
): Promise<Ticket> {
  return request<Ticket>('POST', `${objectPath('vm', project, vm)}/tickets`, { body: { stream } })
}

/** Presses key combinations such as `ctrl-alt-delete`. */
export async function sendKeys({ meta }: Vm, keys: string[]): Promise<void> {
  await send('POST', `${objectPath('vm', meta.project ?? '', meta.name)}/keys`, { body: { keys } })
}

/** `object` is the API path of the VM or node. */
export function logPath(
  object: string,
  source: string | undefined,
  tail: number,
  follow: boolean,
): string {
  const query = new URLSearchParams({ ...(source && { source }), tail: String(tail) })
  if (follow) query.set('follow', 'true')
  return `${object}/logs?${query}`
}

/** The download URL of an object's export. */
export function exportPath(object: string, choice: { format?: string; snapshot?: string }): string {
  const query = new URLSearchParams({
    ...(choice.format && { format: choice.format }),
    ...(choice.snapshot && { snapshot: choice.snapshot }),
  }).toString()
  return `${object}/export${query && `?${query}`}`
}

/** Signs in with a password, a sign-in link's code, or an identity provider's response. */
export async function signIn(how: SignIn): Promise<void> {
  await send('POST', '/v1/session', { body: how })
  noteRenewal()
}

export async function changePassword(password: string, new_password: string): Promise<void> {
  await send('POST', '/v1/session/password', { body: { password, new_password } })
}

export const offerSecondFactor = () =>
  request<SecondFactorOffer>('GET', '/v1/session/second-factor')

/** Enables two-factor authentication, or disables it if there is no secret. Returns the recovery codes. */
export async function chooseSecondFactor(choice: SecondFactorChoice): Promise<string[]> {
  return (await request<RecoveryCodes>('PUT', '/v1/session/second-factor', { body: choice })).codes
}

export async function signOut(): Promise<void> {
  await send('DELETE', '/v1/session')
}
