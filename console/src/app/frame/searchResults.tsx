// The search index: pages, objects and actions.
import { lazy } from 'react'
import type { ReactNode } from 'react'
import { displayPlural } from '../../api/kinds'
import type { Requirements } from '../../api/permissions'
import { hasFailed, useList, useSystemRole } from '../../api/queries'
import type { OptionsStatus } from '../../components/form/choices'
import { nodeState, vmState } from '../../components/state'
import { backUpState } from '../../pages/settings/backUpState'
import { setTheme } from '../theme'
import { CreateProject } from './CreateProject'
import { nodeResults } from './nodeResults'
import type { NavGroup } from '../navigation'
import { useNavigation } from '../useNavigation'
import type { SearchResult } from './rank'
import { vmResults } from './vmResults'

const CreateVolume = lazy(() =>
  import('../../pages/volumes/CreateVolume').then((module) => ({ default: module.CreateVolume })),
)
const ImportImage = lazy(() =>
  import('../../pages/images/ImportImage').then((module) => ({ default: module.ImportImage })),
)
const ImportFromCatalogue = lazy(() =>
  import('../../pages/images/ImportFromCatalogue').then((module) => ({
    default: module.ImportFromCatalogue,
  })),
)
const ImportVm = lazy(() =>
  import('../../pages/vms/ImportVm').then((module) => ({ default: module.ImportVm })),
)
const UploadImage = lazy(() =>
  import('../../pages/images/UploadImage').then((module) => ({ default: module.UploadImage })),
)
const CreateNetwork = lazy(() =>
  import('../../pages/networks/CreateNetwork').then((module) => ({
    default: module.CreateNetwork,
  })),
)
const GroupDialog = lazy(() =>
  import('../../pages/groups/GroupDialog').then((module) => ({ default: module.GroupDialog })),
)
const CreatePool = lazy(() =>
  import('../../pages/pools/CreatePool').then((module) => ({ default: module.CreatePool })),
)
const AddNode = lazy(() =>
  import('../../pages/cluster/AddNode').then((module) => ({ default: module.AddNode })),
)
const CreateUser = lazy(() =>
  import('../../pages/users/CreateUser').then((module) => ({ default: module.CreateUser })),
)
const GrantRole = lazy(() =>
  import('../../pages/access/GrantRole').then((module) => ({ default: module.GrantRole })),
)
const CreateRole = lazy(() =>
  import('../../pages/roles/CreateRole').then((module) => ({ default: module.CreateRole })),
)
const CreateOrganization = lazy(() =>
  import('../../pages/organizations/CreateOrganization').then((module) => ({
    default: module.CreateOrganization,
  })),
)
const SetQuota = lazy(() =>
  import('../../pages/quotas/SetQuota').then((module) => ({ default: module.SetQuota })),
)
const ProviderForm = lazy(() =>
  import('../../pages/providers/ProviderForm').then((module) => ({ default: module.ProviderForm })),
)
const CreateToken = lazy(() =>
  import('../../pages/tokens/CreateToken').then((module) => ({ default: module.CreateToken })),
)

export interface SearchCallbacks {
  help: () => void
  signOut: () => void
}

function useSearchedLists(project: string) {
  return {
    vm: useList('vm', project),
    snapshot: useList('snapshot', project),
    volume: useList('volume', project),
    image: useList('image', project),
    network: useList('network', project),
    group: useList('group', project),
    node: useList('node', ''),
    pool: useList('pool', ''),
    project: useList('project', ''),
  }
}

type SearchedLists = ReturnType<typeof useSearchedLists>

function listsStatus(lists: SearchedLists): OptionsStatus {
  const kinds = Object.keys(lists) as (keyof SearchedLists)[]
  const failed = kinds.filter((kind) => hasFailed(lists[kind])).map(displayPlural)
  return {
    loading: kinds.some((kind) => lists[kind].isPending),
    error: failed.length > 0 ? `Could not search the ${failed.join(', ')}.` : undefined,
  }
}

/** `status` says why the results are incomplete. */
export function useSearchResults(
  project: string,
  text: string,
  callbacks: SearchCallbacks,
): { results: SearchResult[]; status: OptionsStatus } {
  const lists = useSearchedLists(project)
  const vms = lists.vm.data?.items ?? []
  const snapshots = lists.snapshot.data?.items ?? []
  const nodes = lists.node.data?.items ?? []
  const groups = useNavigation()
  const system = useSystemRole()
  const results = [
    ...pages(project, groups),
    ...objects(project, lists),
    ...vmResults(project, vms, snapshots, text),
    ...nodeResults(nodes, text),
    ...actions(project, system, callbacks),
  ]
  return { results, status: listsStatus(lists) }
}

function pages(project: string, groups: NavGroup[]): SearchResult[] {
  const pages = groups.flatMap((group) =>
    group.entries.flatMap((entry) =>
      entry.pages.map(({ to, label, key, keywords }) => ({
        id: to,
        what: 'page',
        name: label,
        to,
        keys: key && `g ${key}`,
        keywords: [group.label, entry.label, keywords].join(' '),
      })),
    ),
  )
  const launch = `/p/${project}/launch`
  return [
    ...pages,
    { id: launch, what: 'page', name: 'Launch', to: launch, keys: 'c', requires: 'vm:create' },
  ]
}

function objects(project: string, lists: SearchedLists): SearchResult[] {
  const vms = lists.vm.data?.items ?? []
  const volumes = lists.volume.data?.items ?? []
  const images = lists.image.data?.items ?? []
  const networks = lists.network.data?.items ?? []
  const groups = lists.group.data?.items ?? []
  const snapshots = lists.snapshot.data?.items ?? []
  const nodes = lists.node.data?.items ?? []
  const pools = lists.pool.data?.items ?? []
  const projects = lists.project.data?.items ?? []
  const base = `/p/${project}`
  const hit = (
    what: string,
    object: { meta: { name: string; uid: string } },
    to: string,
    state?: string,
  ): SearchResult => ({ id: object.meta.uid, what, name: object.meta.name, to, state })
  return [
    ...vms.map((vm) => hit('VM', vm, `${base}/vms/${vm.meta.name}`, vmState(vm))),
    ...volumes.map((item) =>
      hit('volume', item, `${base}/volumes?q=${item.meta.name}`, item.status.state),
    ),
    ...images.map((item) =>
      hit('image', item, `${base}/images?q=${item.meta.name}`, item.status.state),
    ),
    ...networks.map((item) => hit('network', item, `${base}/networks?q=${item.meta.name}`)),
    ...groups.map((item) => hit('group', item, `${base}/groups?q=${item.meta.name}`)),
    ...snapshots.map((item) =>
      hit('snapshot', item, `${base}/vms/${item.spec.vm}/snapshots`, item.status.state),
    ),
    ...nodes.map((item) => hit('node', item, `/nodes/${item.meta.name}`, nodeState(item))),
    ...pools.map((item) => hit('pool', item, `/pools/${item.meta.name}`, item.status.state)),
    ...projects.map((item) => hit('project', item, `/p/${item.meta.name}`)),
  ]
}

function actions(project: string, system: boolean, callbacks: SearchCallbacks): SearchResult[] {
  const dialog = (
    name: string,
    requires: Requirements,
    content: (close: () => void) => ReactNode,
  ): SearchResult => ({
    id: name,
    what: 'action',
    name,
    requires,
    dialog: content,
  })
  const run = (name: string, act: () => void): SearchResult => ({
    id: name,
    what: 'action',
    name,
    run: act,
  })
  return [
    {
      id: 'launch',
      what: 'action',
      name: 'Launch a VM',
      keywords: 'create new',
      requires: 'vm:create',
      to: `/p/${project}/launch`,
    },
    dialog('Create a volume', 'volume:create', (close) => (
      <CreateVolume project={project} onClose={close} />
    )),
    dialog('Import a VM', 'vm:create', (close) => <ImportVm project={project} onClose={close} />),
    dialog('Import an image from a URL', 'image:create', (close) => (
      <ImportImage project={project} onClose={close} />
    )),
    dialog('Import an image from the catalogue', 'image:create', (close) => (
      <ImportFromCatalogue project={project} onClose={close} />
    )),
    dialog('Upload an image', 'image:create', (close) => (
      <UploadImage project={project} onClose={close} />
    )),
    dialog('Create a network', 'network:create', (close) => (
      <CreateNetwork project={project} onClose={close} />
    )),
    dialog('Create a placement group', 'group:create', (close) => (
      <GroupDialog project={project} onClose={close} />
    )),
    dialog('Create a token', [], (close) => <CreateToken onClose={close} />),
    dialog('Create a project', 'project:create', (close) => <CreateProject onClose={close} />),
    dialog('Create a user', 'user:create', (close) => <CreateUser onClose={close} />),
    dialog('Grant a role', 'grant:create', (close) => (
      <GrantRole project={project} onClose={close} />
    )),
    ...(system
      ? [
          dialog('Create a pool', 'pool:create', (close) => <CreatePool onClose={close} />),
          dialog('Add a node', { permission: 'join-token:create', system: true }, (close) => (
            <AddNode onClose={close} />
          )),
          dialog('Create a role', 'role:create', (close) => <CreateRole onClose={close} />),
          dialog('Create an organization', 'organization:create', (close) => (
            <CreateOrganization onClose={close} />
          )),
          dialog('Set a quota', 'quota:create', (close) => <SetQuota onClose={close} />),
          dialog('Create an identity provider', 'provider:create', (close) => (
            <ProviderForm onClose={close} />
          )),
          { ...run('Back up cluster state', backUpState), requires: 'system:backup' as const },
        ]
      : []),
    run('Keyboard shortcuts', callbacks.help),
    run('Light theme', () => setTheme('light')),
    run('Dark theme', () => setTheme('dark')),
    run('System theme', () => setTheme('system')),
    run('Sign out', callbacks.signOut),
  ]
}
