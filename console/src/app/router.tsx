// The console's routes. Pages other than the entry pages load lazily.
import {
  createRootRoute,
  createRoute,
  createRouter,
  lazyRouteComponent,
  Outlet,
  redirect,
} from '@tanstack/react-router'
import { withBase, withoutBase } from '../api/base'
import { fetchList, keys, queryClient } from '../api/cache'
import { asProblem } from '../api/client'
import { paintFirst } from '../api/firstPaint'
import { sessionQuery, systemQuery } from '../api/queries'
import type { KindName } from '../api/types'
import { prefetchVmList } from '../api/vmList'
import { readListSearch } from '../components/table/listState'
import { OverviewPage } from '../pages/overview/OverviewPage'
import { rememberReturnPath } from '../pages/signin/attempt'
import { ProviderPage } from '../pages/signin/ProviderPage'
import { SignInPage } from '../pages/signin/SignInPage'
import { VmsPage } from '../pages/vms/VmsPage'
import { Frame } from './frame/Frame'
import { lastProject } from './project'
import { Failed, NotFound, Starting } from './states'

const root = createRootRoute({ component: Outlet })

const signIn = createRoute({
  getParentRoute: () => root,
  path: '/signin',
  validateSearch: (search): { ended?: string } => (search.ended ? { ended: '1' } : {}),
  component: SignInPage,
})

const signInByProvider = createRoute({
  getParentRoute: () => root,
  path: '/signin/$provider',
  component: ProviderPage,
})

/** The routes that require a session. */
const frame = createRoute({
  getParentRoute: () => root,
  id: 'frame',
  component: Frame,
  pendingComponent: Starting,
  // React keeps a fallback on the screen for at least 300 ms, so show it only if the server is really slow.
  pendingMs: 1000,
  pendingMinMs: 0,
  errorComponent: Failed,
  beforeLoad: async () => {
    try {
      await Promise.all([
        queryClient.query({ ...sessionQuery, staleTime: 'static' }),
        queryClient.query({ ...systemQuery, staleTime: 'static' }),
      ])
    } catch (error) {
      if (asProblem(error).status !== 401) throw error
      rememberReturnPath()
      throw redirect({ to: '/signin' })
    }
  },
})

const home = createRoute({
  getParentRoute: () => frame,
  path: '/',
  beforeLoad: async () => {
    const queryFn = ({ signal }: { signal: AbortSignal }) => fetchList('project', '', signal)
    const { items } = await queryClient.query({
      queryKey: keys.list('project', ''),
      queryFn,
      staleTime: 'static',
    })
    const names = items.map((item) => item.meta.name).sort()
    const last = lastProject()
    throw redirect({
      to: '/p/$project',
      params: { project: names.includes(last) ? last : (names[0] ?? last) },
    })
  },
})

const project = createRoute({
  getParentRoute: () => frame,
  path: '/p/$project',
  validateSearch: readListSearch,
})

const page = <P extends string>(
  path: P,
  component: Parameters<typeof createRoute>[0]['component'],
) => createRoute({ getParentRoute: () => project, path, component })

const systemPage = <P extends string>(
  path: P,
  component: Parameters<typeof createRoute>[0]['component'],
) => createRoute({ getParentRoute: () => frame, path, component, validateSearch: readListSearch })

/** Requests a page's lists before the frame is rendered, so that the server and the browser work at the same time. */
function requestLists(...kinds: KindName[]) {
  return async ({
    params,
    preload,
  }: {
    params: { project: string }
    preload: boolean
  }): Promise<void> => {
    if (preload) return
    const lists = kinds.map((kind) =>
      queryClient.query({
        queryKey: keys.list(kind, params.project),
        queryFn: () => fetchList(kind, params.project),
      }),
    )
    // The page shows the errors.
    await paintFirst(Promise.allSettled(lists))
  }
}

async function requestVms(route: {
  params: { project: string }
  preload: boolean
  location: { searchStr: string }
}): Promise<void> {
  // A filter or another sort order needs the whole list.
  if (route.location.searchStr) await requestLists('vm')(route)
  else if (!route.preload) await paintFirst(prefetchVmList(route.params.project))
}

const overview = createRoute({
  getParentRoute: () => project,
  path: '/',
  component: OverviewPage,
  beforeLoad: requestLists('node', 'pool', 'vm'),
})
const vms = createRoute({
  getParentRoute: () => project,
  path: '/vms',
  component: VmsPage,
  beforeLoad: requestVms,
})

const vm = lazyRouteComponent(() => import('../pages/vm/VmPage'), 'VmPage')
const balancer = lazyRouteComponent(() => import('../pages/balancers/BalancerPage'), 'BalancerPage')
const history = lazyRouteComponent(() => import('../pages/history/HistoryPage'), 'HistoryPage')
const node = lazyRouteComponent(() => import('../pages/nodes/NodePage'), 'NodePage')

const routes = root.addChildren([
  signIn,
  signInByProvider,
  frame.addChildren([
    home,
    project.addChildren([
      overview,
      vms,
      page('/vms/$name', vm),
      page('/vms/$name/$tab', vm),
      page(
        '/launch',
        lazyRouteComponent(() => import('../pages/launch/LaunchPage'), 'LaunchPage'),
      ),
      page(
        '/volumes',
        lazyRouteComponent(() => import('../pages/volumes/VolumesPage'), 'VolumesPage'),
      ),
      page(
        '/snapshots',
        lazyRouteComponent(() => import('../pages/snapshots/SnapshotsPage'), 'SnapshotsPage'),
      ),
      page(
        '/backups',
        lazyRouteComponent(() => import('../pages/backups/BackupsPage'), 'BackupsPage'),
      ),
      page(
        '/backups/$name',
        lazyRouteComponent(() => import('../pages/backups/BackupPage'), 'BackupPage'),
      ),
      page(
        '/backup-policies',
        lazyRouteComponent(() => import('../pages/backups/PoliciesPage'), 'PoliciesPage'),
      ),
      page(
        '/backup-policies/$name',
        lazyRouteComponent(() => import('../pages/backups/PolicyPage'), 'PolicyPage'),
      ),
      page(
        '/dr-plans',
        lazyRouteComponent(
          () => import('../pages/dr/DisasterRecoveryPage'),
          'DisasterRecoveryPage',
        ),
      ),
      page(
        '/dr-plans/$name',
        lazyRouteComponent(() => import('../pages/backups/DrPlanPage'), 'DrPlanPage'),
      ),
      page(
        '/replications',
        lazyRouteComponent(
          () => import('../pages/dr/DisasterRecoveryPage'),
          'DisasterRecoveryPage',
        ),
      ),
      page(
        '/replications/$name',
        lazyRouteComponent(() => import('../pages/sites/ReplicationPage'), 'ReplicationPage'),
      ),
      page(
        '/sites',
        lazyRouteComponent(() => import('../pages/sites/SitesPage'), 'SitesPage'),
      ),
      page(
        '/repositories',
        lazyRouteComponent(() => import('../pages/backups/RepositoriesPage'), 'RepositoriesPage'),
      ),
      page(
        '/backup-keys',
        lazyRouteComponent(() => import('../pages/backups/KeysPage'), 'KeysPage'),
      ),
      page(
        '/templates',
        lazyRouteComponent(() => import('../pages/autoscaling/TemplatesPage'), 'TemplatesPage'),
      ),
      page(
        '/scaling-groups',
        lazyRouteComponent(
          () => import('../pages/autoscaling/ScalingGroupsPage'),
          'ScalingGroupsPage',
        ),
      ),
      page(
        '/scaling-groups/$name',
        lazyRouteComponent(
          () => import('../pages/autoscaling/ScalingGroupPage'),
          'ScalingGroupPage',
        ),
      ),
      page(
        '/import-plans',
        lazyRouteComponent(
          () => import('../pages/import-plans/ImportPlansPage'),
          'ImportPlansPage',
        ),
      ),
      page(
        '/import-plans/$name',
        lazyRouteComponent(() => import('../pages/import-plans/ImportPlanPage'), 'ImportPlanPage'),
      ),
      page(
        '/import-plans/$name/edit',
        lazyRouteComponent(() => import('../pages/import-plans/wizard/WizardPage'), 'EditPlanPage'),
      ),
      page(
        '/new-import-plan',
        lazyRouteComponent(() => import('../pages/import-plans/wizard/WizardPage'), 'NewPlanPage'),
      ),
      page(
        '/import',
        lazyRouteComponent(() => import('../pages/import/ImportPage'), 'ImportPage'),
      ),
      page(
        '/images',
        lazyRouteComponent(() => import('../pages/images/ImagesPage'), 'ImagesPage'),
      ),
      page(
        '/networks',
        lazyRouteComponent(() => import('../pages/networks/NetworksPage'), 'NetworksPage'),
      ),
      page(
        '/load-balancers',
        lazyRouteComponent(() => import('../pages/balancers/BalancersPage'), 'BalancersPage'),
      ),
      page('/load-balancers/$name', balancer),
      page('/load-balancers/$name/$tab', balancer),
      page(
        '/topology',
        lazyRouteComponent(() => import('../pages/networks/TopologyPage'), 'TopologyPage'),
      ),
      page(
        '/security-groups',
        lazyRouteComponent(
          () => import('../pages/networks/SecurityGroupsPage'),
          'SecurityGroupsPage',
        ),
      ),
      page(
        '/floating-ips',
        lazyRouteComponent(() => import('../pages/networks/FloatingIpsPage'), 'FloatingIpsPage'),
      ),
      page(
        '/groups',
        lazyRouteComponent(() => import('../pages/groups/GroupsPage'), 'GroupsPage'),
      ),
      page(
        '/dashboards/$name',
        lazyRouteComponent(() => import('../pages/dashboards/DashboardPage'), 'DashboardPage'),
      ),
      page(
        '/saved-dashboards',
        lazyRouteComponent(
          () => import('../pages/dashboards/SavedDashboards'),
          'SavedDashboardsPage',
        ),
      ),
      page(
        '/saved-dashboards/$name',
        lazyRouteComponent(
          () => import('../pages/dashboards/SavedDashboards'),
          'SavedDashboardPage',
        ),
      ),
      page(
        '/explore',
        lazyRouteComponent(() => import('../pages/dashboards/ExplorerPage'), 'ExplorerPage'),
      ),
      page(
        '/alerts',
        lazyRouteComponent(() => import('../pages/alerts/AlertsPage'), 'AlertsPage'),
      ),
      page(
        '/anomalies',
        lazyRouteComponent(() => import('../pages/forecasts/AnomaliesPage'), 'AnomaliesPage'),
      ),
      page(
        '/forecasts',
        lazyRouteComponent(() => import('../pages/forecasts/ForecastsPage'), 'ForecastsPage'),
      ),
      page(
        '/right-sizing',
        lazyRouteComponent(
          () => import('../pages/forecasts/RecommendationsPage'),
          'RecommendationsPage',
        ),
      ),
      page(
        '/alert-rules',
        lazyRouteComponent(() => import('../pages/alerts/RulesPage'), 'RulesPage'),
      ),
      page(
        '/alert-routes',
        lazyRouteComponent(() => import('../pages/alerts/RoutesPage'), 'RoutesPage'),
      ),
      page(
        '/silences',
        lazyRouteComponent(() => import('../pages/alerts/SilencesPage'), 'SilencesPage'),
      ),
      page(
        '/tasks',
        lazyRouteComponent(() => import('../pages/tasks/TasksPage'), 'TasksPage'),
      ),
      page(
        '/tasks/$name',
        lazyRouteComponent(() => import('../pages/tasks/TaskPage'), 'TaskPage'),
      ),
      page(
        '/events',
        lazyRouteComponent(() => import('../pages/events/EventsPage'), 'EventsPage'),
      ),
      page(
        '/usage',
        lazyRouteComponent(() => import('../pages/usage/UsagePage'), 'UsagePage'),
      ),
      page('/$', NotFound),
    ]),
    systemPage(
      '/inventory',
      lazyRouteComponent(() => import('../pages/inventory/InventoryPage'), 'InventoryPage'),
    ),
    systemPage(
      '/nodes',
      lazyRouteComponent(() => import('../pages/nodes/NodesPage'), 'NodesPage'),
    ),
    systemPage('/nodes/$name', node),
    systemPage('/nodes/$name/$tab', node),
    systemPage(
      '/hypervisors',
      lazyRouteComponent(() => import('../pages/hypervisors/HypervisorsPage'), 'HypervisorsPage'),
    ),
    systemPage(
      '/hypervisors/$name',
      lazyRouteComponent(() => import('../pages/hypervisors/HypervisorPage'), 'HypervisorPage'),
    ),
    systemPage(
      '/cluster',
      lazyRouteComponent(() => import('../pages/cluster/ClusterPage'), 'ClusterPage'),
    ),
    systemPage(
      '/updates',
      lazyRouteComponent(() => import('../pages/cluster/UpdatesPage'), 'UpdatesPage'),
    ),
    systemPage(
      '/high-availability',
      lazyRouteComponent(() => import('../pages/cluster/HaPage'), 'HaPage'),
    ),
    systemPage(
      '/validations',
      lazyRouteComponent(() => import('../pages/validations/ValidationsPage'), 'ValidationsPage'),
    ),
    systemPage(
      '/validations/$name',
      lazyRouteComponent(() => import('../pages/validations/ValidationPage'), 'ValidationPage'),
    ),
    systemPage(
      '/capacity',
      lazyRouteComponent(() => import('../pages/forecasts/CapacityPage'), 'CapacityPage'),
    ),
    systemPage(
      '/models',
      lazyRouteComponent(() => import('../pages/forecasts/ModelsPage'), 'ModelsPage'),
    ),
    systemPage(
      '/placement',
      lazyRouteComponent(() => import('../pages/placement/PlacementPage'), 'PlacementPage'),
    ),
    systemPage(
      '/address-pools',
      lazyRouteComponent(() => import('../pages/networks/AddressPoolsPage'), 'AddressPoolsPage'),
    ),
    systemPage(
      '/uplinks',
      lazyRouteComponent(() => import('../pages/uplinks/UplinksPage'), 'UplinksPage'),
    ),
    systemPage(
      '/uplinks/$name',
      lazyRouteComponent(() => import('../pages/uplinks/UplinkPage'), 'UplinkPage'),
    ),
    systemPage(
      '/pools',
      lazyRouteComponent(() => import('../pages/pools/PoolsPage'), 'PoolsPage'),
    ),
    systemPage(
      '/pools/$name',
      lazyRouteComponent(() => import('../pages/pools/PoolPage'), 'PoolPage'),
    ),
    systemPage(
      '/profiles',
      lazyRouteComponent(() => import('../pages/profiles/ProfilesPage'), 'ProfilesPage'),
    ),
    systemPage(
      '/tiering',
      lazyRouteComponent(() => import('../pages/tiering/TieringPage'), 'TieringPage'),
    ),
    systemPage(
      '/device-classes',
      lazyRouteComponent(() => import('../pages/devices/DeviceClassesPage'), 'DeviceClassesPage'),
    ),
    systemPage('/history', history),
    systemPage('/history/$tab', history),
    systemPage(
      '/tokens',
      lazyRouteComponent(() => import('../pages/tokens/TokensPage'), 'TokensPage'),
    ),
    systemPage(
      '/users',
      lazyRouteComponent(() => import('../pages/users/UsersPage'), 'UsersPage'),
    ),
    systemPage(
      '/access',
      lazyRouteComponent(() => import('../pages/access/AccessPage'), 'AccessPage'),
    ),
    systemPage(
      '/roles',
      lazyRouteComponent(() => import('../pages/roles/RolesPage'), 'RolesPage'),
    ),
    systemPage(
      '/organizations',
      lazyRouteComponent(
        () => import('../pages/organizations/OrganizationsPage'),
        'OrganizationsPage',
      ),
    ),
    systemPage(
      '/providers',
      lazyRouteComponent(() => import('../pages/providers/ProvidersPage'), 'ProvidersPage'),
    ),
    systemPage(
      '/quotas',
      lazyRouteComponent(() => import('../pages/quotas/QuotasPage'), 'QuotasPage'),
    ),
    systemPage(
      '/settings',
      lazyRouteComponent(() => import('../pages/settings/SettingsPage'), 'SettingsPage'),
    ),
    systemPage('/$', NotFound),
  ]),
])

// A node that is reached without the proxy also serves the console outside the base path.
if (withoutBase(location.pathname) === undefined)
  window.history.replaceState(null, '', withBase(location.href.slice(location.origin.length)))

export const router = createRouter({
  routeTree: routes,
  basepath: withBase('/'),
  defaultPreload: 'intent',
  defaultErrorComponent: Failed,
  defaultPendingMs: 200,
  // Keeps `acme:web` readable instead of percent-encoded.
  pathParamsAllowedCharacters: [':'],
  // Query parameters are plain text rather than JSON, to keep URLs readable.
  parseSearch: (text) => Object.fromEntries(new URLSearchParams(text)),
  stringifySearch: (search) => {
    const text = new URLSearchParams(readListSearch(search)).toString()
    return text ? `?${text}` : ''
  },
})

declare module '@tanstack/react-router' {
  interface Register {
    router: typeof router
  }
}
