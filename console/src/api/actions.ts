// What the console can ask for: one function per verb of the API. Each answers once the request is
// accepted; the task that carries it out shows up in the drawer.
import { noteObject, noteTask } from './cache'
import { noteRenewal, request, send } from './client'
import { listPath, objectPath } from './kinds'
import type {
  DeletePreview, DiskBus, DrainRequest, GrantSpec, GroupSpec, Image, ImageDraft, JoinTokenSpec, KindName, NewJoinToken, NewToken, Node, NodePatch, ObjectRef, Provider, Quota,
  RecoveryCodes, SecondFactorChoice, SecondFactorOffer, SignIn, SignInLink, Snapshot, StopRequest, Task, Ticket, TicketRequest, User, UserSpec, Vm, VmDraft, VmPatch, Volume, VolumeDraft,
} from './types'

export type VmVerb = 'start' | 'stop' | 'restart' | 'reset' | 'pause' | 'resume'

export async function vmVerb(vm: Vm, verb: VmVerb, body?: StopRequest): Promise<Task> {
  return begin(vm, verb, body ?? {})
}

/** Puts the disks back to what they were, `stop`: between a stop and a start of a VM that runs. `snapshot` is its name without the VM's. */
export function restoreVm(vm: Vm, snapshot: string, stop: boolean): Promise<Task> {
  return begin(vm, 'restore', { snapshot, stop })
}

/** Makes a VM `name`, from the disks as they are or at a snapshot, which is named without the VM. */
export function cloneVm(vm: Vm, name: string, snapshot: string | undefined, start: boolean): Promise<Task> {
  return begin(vm, 'clone', { name, snapshot, run: start ? 'running' : 'stopped' })
}

/** Without `to` the scheduler chooses the node, and without `pool` disks come into pools of the same names. */
export function migrateVm(vm: Vm, wish: { to?: string; pool?: string; max_downtime_ms?: number; deadline?: number; mode?: string; bandwidth?: number }): Promise<Task> {
  return begin(vm, 'migrate', wish)
}

async function begin(vm: Vm, verb: string, body: object): Promise<Task> {
  const path = `${objectPath('vm', vm.meta.project ?? '', vm.meta.name)}/${verb}`
  const task = await request<Task>('POST', path, { body })
  noteTask(task)
  return task
}

function create<T>(kind: KindName, project: string, draft: object, key: string = crypto.randomUUID()): Promise<T> {
  return request<T>('POST', listPath(kind, project), { body: draft, headers: { 'idempotency-key': key } })
}

/** The same `key` again makes no second VM. */
export const createVm = (project: string, draft: VmDraft, key: string) => create<Vm>('vm', project, draft, key)

/** `name` is the snapshot's own; the API puts the VM's before it. */
export const createSnapshot = (vm: Vm, name: string) =>
  create<Snapshot>('snapshot', vm.meta.project ?? '', { meta: { name: `${vm.meta.name}.${name}` }, spec: { vm: vm.meta.name } })

export const createVolume = (project: string, draft: VolumeDraft) => create<Volume>('volume', project, draft)

export const createImage = (project: string, draft: ImageDraft) => create<Image>('image', project, draft)

/** On a bridge of the nodes, or without one on the host's own stack. */
export const createNetwork = (project: string, name: string, bridge?: string) =>
  create('network', project, { meta: { name }, spec: bridge === undefined ? { kind: 'user' } : { kind: 'bridge', bridge } })

export const createGroup = (project: string, name: string, spec: GroupSpec) => create('group', project, { meta: { name }, spec })

/** Without a path it lies in each node's data directory. */
export const createPool = (name: string, path?: string, shared?: boolean) =>
  create('pool', '', { meta: { name }, spec: { kind: 'dir', path, shared } })

export const createProject = (name: string, description: string) =>
  create('project', '', { meta: { name }, spec: { description } })

/** `role`: permits no more than that. */
export const createToken = (name: string, description: string, expires?: string, role?: string) =>
  create<NewToken>('token', '', { meta: { name }, spec: { purpose: 'api', description, expires, role } })

export const createOrganization = (name: string, description: string) => create('organization', '', { meta: { name }, spec: { description } })

/** Sets limits, and leaves those alone that are not named. `known`: there is such a quota already. */
export async function setQuota(holder: string, spec: Quota['spec'], known: boolean): Promise<void> {
  if (known) noteObject('quota', await request<Quota>('PATCH', objectPath('quota', '', holder), { body: { spec } }))
  else await create('quota', '', { meta: { name: holder }, spec })
}

export const createRole = (name: string, description: string, permissions: string[]) =>
  create('role', '', { meta: { name }, spec: { description, permissions } })

/** Gives a role to a user. */
export const createGrant = (spec: GrantSpec) => create('grant', '', { meta: {}, spec })

export const createProvider = (name: string, spec: object) => create('provider', '', { meta: { name }, spec })

/** As [`patchVm`], for a provider. */
export async function patchProvider({ meta }: Provider, spec: object): Promise<void> {
  const headers = { 'if-match': `"${meta.revision}"` }
  noteObject('provider', await request<Provider>('PATCH', objectPath('provider', '', meta.name), { body: { spec }, headers }))
}

export const createUser = (name: string, spec: UserSpec) => create<User>('user', '', { meta: { name }, spec })

/** Nobody comes in as a user who is disabled. */
export async function disableUser(user: User, disabled: boolean): Promise<void> {
  noteObject('user', await request<User>('PATCH', objectPath('user', '', user.meta.name), { body: { spec: { disabled } } }))
}

/** A link with which the user chooses a password; the present one and all sessions end. */
export const resetPassword = (name: string, second_factor = false) =>
  request<SignInLink>('POST', `${objectPath('user', '', name)}/reset-password`, { body: { second_factor } })

/** Forgets wrong passwords. */
export async function unlockUser(user: User): Promise<void> {
  noteObject('user', await request<User>('POST', `${objectPath('user', '', user.meta.name)}/unlock`, { body: {} }))
}

/** Lets one more machine join; its secret is what the server there is started with. Nobody need know its name. */
export function createJoinToken(spec: JoinTokenSpec): Promise<NewJoinToken> {
  const name = `join-${crypto.randomUUID().slice(0, 8)}`
  return request<NewJoinToken>('POST', '/v1/join-tokens', { body: { meta: { name }, spec } })
}

/** It grows by itself after this; its state tells. `null` takes a limit away. */
export const patchVolume = (volume: Volume, spec: { size?: number; limits: { iops: number | null; bandwidth: number | null } }) =>
  request<Volume>('PATCH', objectPath('volume', volume.meta.project ?? '', volume.meta.name), { body: { spec } })

/** A guest that runs gets it, or is asked to let go of it, in a task. */
/** Without a `bus` the VM's preset decides. */
export async function attach(project: string, vm: string, volume: string, bus?: DiskBus): Promise<void> {
  noteTask(await request<Task>('POST', `${objectPath('vm', project, vm)}/attach`, { body: { volume, bus } }))
}

export async function detach(project: string, vm: string, volume: string): Promise<void> {
  noteTask(await request<Task>('POST', `${objectPath('vm', project, vm)}/detach`, { body: { volume } }))
}

/** Changes what `vm` says, unless somebody was faster: then the answer is `precondition_failed`. */
export function patchVm(vm: Vm, patch: VmPatch): Promise<Vm> {
  return request<Vm>('PATCH', objectPath('vm', vm.meta.project ?? '', vm.meta.name), {
    body: patch,
    headers: { 'if-match': `"${vm.meta.revision}"` },
  })
}

/** As [`patchVm`], for a node. */
export function patchNode(node: Node, patch: NodePatch): Promise<Node> {
  return request<Node>('PATCH', objectPath('node', '', node.meta.name), {
    body: patch,
    headers: { 'if-match': `"${node.meta.revision}"` },
  })
}

/** Shuts all guests down until the host's next boot, or until they may start again. */
export const stopGuests = (node: Node, how: StopRequest) => ofGuests(node, 'stop-guests', how)

export const startGuests = (node: Node) => ofGuests(node, 'start-guests', {})

/** Says that the machine of a lost node is off. */
export const fenceNode = (node: Node) => ofGuests(node, 'fence', {})

async function ofGuests(node: Node, verb: string, body: object): Promise<void> {
  noteObject('node', await request<Node>('POST', `${objectPath('node', '', node.meta.name)}/${verb}`, { body }))
}

/** All VMs leave for other nodes, and none comes. Asked again, it changes how. */
export const drainNode = (node: Node, how: DrainRequest) => ofNode(node, 'drain', how)

/** VMs may come again, and those that have left come back. */
export const restoreNode = (node: Node) => ofNode(node, 'restore', {})

export const changeVote = (member: string, verb: 'promote' | 'demote') => request<unknown>('POST', `/v1/members/${member}/${verb}`, { body: {} })

/** `force`: also with what lies on its node. */
export const removeMember = (member: string, force: boolean) => request<unknown>('DELETE', `/v1/members/${member}?force=${force}`)

export const activateVersion = () => request<unknown>('POST', '/v1/cluster/activate')

/** Ends all sessions, this one too. */
export const rotateDataKey = () => request<unknown>('POST', '/v1/cluster/key/rotate', { body: {} })

/** Has the moves made that the server proposes. */
export async function applyBalance(): Promise<void> {
  noteTask(await request<Task>('POST', '/v1/cluster/balance', { body: {} }))
}

async function ofNode(node: Node, verb: string, body: object): Promise<void> {
  noteTask(await request<Task>('POST', `${objectPath('node', '', node.meta.name)}/${verb}`, { body }))
}

/** Asks for the machine again that the running guest has. */
export function revertVm(vm: Vm): Promise<Vm> {
  return request<Vm>('POST', `${objectPath('vm', vm.meta.project ?? '', vm.meta.name)}/revert`, { body: {} })
}

/** Sets labels; `null` takes one away. */
export async function setLabels(
  kind: KindName, project: string, name: string, labels: Record<string, string | null>,
): Promise<void> {
  await request('PATCH', objectPath(kind, project, name), { body: { meta: { labels } } })
}

export function previewDelete(ref: ObjectRef, signal?: AbortSignal): Promise<DeletePreview> {
  return request<DeletePreview>('DELETE', `${refPath(ref)}?dry_run=true`, { signal })
}

export async function remove(ref: ObjectRef, options: { force: boolean; unprotect: boolean }): Promise<void> {
  const task = await request<Task | undefined>('DELETE', `${refPath(ref)}?force=${options.force}&unprotect=${options.unprotect}`)
  if (task?.meta) noteTask(task)
}

function refPath(ref: ObjectRef): string {
  return objectPath(ref.kind as KindName, ref.project ?? '', ref.name)
}

export async function cancelTask(task: Task): Promise<void> {
  await request('POST', `${objectPath('task', task.meta.project ?? '', task.meta.name)}/cancel`)
}

export function openTicket(project: string, vm: string, stream: TicketRequest['stream']): Promise<Ticket> {
  return request<Ticket>('POST', `${objectPath('vm', project, vm)}/tickets`, { body: { stream } })
}

/** `object`: path of what the log is of. */
export function logPath(object: string, source: string | undefined, tail: number, follow: boolean): string {
  const query = new URLSearchParams({ ...(source && { source }), tail: String(tail) })
  if (follow) query.set('follow', 'true')
  return `${object}/logs?${query}`
}

/** Where the file of an object's export comes from. */
export function exportPath(object: string, choice: { format?: string; snapshot?: string }): string {
  const query = new URLSearchParams({ ...(choice.format && { format: choice.format }), ...(choice.snapshot && { snapshot: choice.snapshot }) }).toString()
  return `${object}/export${query && `?${query}`}`
}

/** By a name and a password, by the code of a link, or by a provider's answer. */
export async function signIn(how: SignIn): Promise<void> {
  await send('POST', '/v1/session', { body: how })
  noteRenewal()
}

export async function changePassword(password: string, new_password: string): Promise<void> {
  await send('POST', '/v1/session/password', { body: { password, new_password } })
}

export const offerSecondFactor = () => request<SecondFactorOffer>('GET', '/v1/session/second-factor')

/** Without a secret: sign in without a second factor from now on. */
export async function chooseSecondFactor(choice: SecondFactorChoice): Promise<string[]> {
  return (await request<RecoveryCodes>('PUT', '/v1/session/second-factor', { body: choice })).codes
}

export async function signOut(): Promise<void> {
  await send('DELETE', '/v1/session')
}
