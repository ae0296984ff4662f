// The VM page: header, actions and tabs.
import { Link, useNavigate, useParams } from '@tanstack/react-router'
import { lazy, Suspense } from 'react'
import { asProblem } from '../../api/client'
import { useObject } from '../../api/queries'
import type { Vm } from '../../api/types'
import { CopyText } from '../../components/Copy'
import { useFlash } from '../../components/hooks'
import { NodeLink } from '../../components/node/NodeLink'
import { Loaded, Page, Skeleton } from '../../components/Page'
import { Permitted } from '../../components/Permitted'
import { sentence } from '../../components/sentences'
import { vmState } from '../../components/state'
import { StateMark } from '../../components/StateMark'
import { Tabs } from '../../components/Tabs'
import { endpoints } from '../../components/vm/connect'
import { driverOf, supports, type Capability } from '../../components/vm/driver'
import { OutdatedHypervisor } from './OutdatedHypervisor'
import { QemuDefects } from './QemuDefects'
import { Pending } from './Pending'
import { VmActions } from './VmActions'
import { VmEvents } from './VmEvents'
import { VmLogs } from './VmLogs'
import { VmOverview } from './VmOverview'

const Serial = lazy(() => import('./Serial').then((module) => ({ default: module.Serial })))
const Screen = lazy(() => import('./Screen').then((module) => ({ default: module.Screen })))
const VmHardware = lazy(() =>
  import('./hardware/VmHardware').then((module) => ({ default: module.VmHardware })),
)
const VmSnapshots = lazy(() =>
  import('./snapshots/VmSnapshots').then((module) => ({ default: module.VmSnapshots })),
)
const VmBackups = lazy(() =>
  import('../backups/BackupsPage').then((module) => ({ default: module.VmBackups })),
)
const VmPlacement = lazy(() =>
  import('./VmPlacement').then((module) => ({ default: module.VmPlacement })),
)
const VmSpec = lazy(() => import('./VmSpec').then((module) => ({ default: module.VmSpec })))

const TABS: [string, string][] = [
  ['overview', 'Overview'],
  ['serial', 'Serial'],
  ['screen', 'Screen'],
  ['hardware', 'Hardware'],
  ['snapshots', 'Snapshots'],
  ['backups', 'Backups'],
  ['placement', 'Placement'],
  ['logs', 'Logs'],
  ['events', 'Events'],
  ['spec', 'Spec'],
]
/** The capability that a tab needs. */
const TAB_NEEDS: Record<string, Capability> = {
  serial: 'console',
  screen: 'screen',
  snapshots: 'snapshots',
  backups: 'backups',
  logs: 'logs',
}

function hasTab(vm: Vm, tab: string): boolean {
  // The scheduler and placement groups do not apply on a remote hypervisor.
  if (tab === 'placement' && vm.spec.remote) return false
  const needed = TAB_NEEDS[tab]
  return !needed || supports(vm, needed)
}

/** Tabs that fill the window's height. */
const FULL_HEIGHT_TABS = ['serial', 'screen', 'logs', 'spec']

export function VmPage() {
  const { project = 'default', name = '', tab = 'overview' } = useParams({ strict: false })
  const query = useObject('vm', project, name)
  const navigate = useNavigate()
  const missing = query.error !== null && asProblem(query.error).code === 'not_found'
  // Keep the page and its form input while the server is temporarily unreachable.
  const vm = missing ? undefined : query.data
  return (
    <Page
      title={name}
      fill={FULL_HEIGHT_TABS.includes(tab)}
      extra={vm && <Head vm={vm} />}
      actions={
        vm && (
          <VmActions
            vm={vm}
            onDeleted={() => void navigate({ to: '/p/$project/vms', params: { project } })}
            onRenamed={(renamed) =>
              void navigate({
                to: '/p/$project/vms/$name/$tab',
                params: { project, name: renamed, tab },
                replace: true,
              })
            }
          />
        )
      }
    >
      {missing && (
        <p>
          It may have been deleted.{' '}
          <Link to="/p/$project/vms" params={{ project }} className="link">
            All VMs
          </Link>
          , or press / to search.
        </p>
      )}
      <Loaded query={{ ...query, data: vm }}>
        {(current) => (
          <>
            <Reason vm={current} />
            <ImportLock vm={current} />
            <OutdatedHypervisor vm={current} />
            <QemuDefects vm={current} />
            <Pending vm={current} />
            <Tabs
              label="VM"
              base={`/p/${project}/vms/${name}`}
              tabs={TABS.filter(([id]) => hasTab(current, id))}
              current={tab}
            />
            <Suspense fallback={<Skeleton />}>
              <Tab tab={tab} vm={current} />
            </Suspense>
          </>
        )}
      </Loaded>
    </Page>
  )
}

function Tab({ tab, vm }: { tab: string; vm: Vm }) {
  switch (hasTab(vm, tab) ? tab : 'overview') {
    case 'serial':
      return (
        <Permitted requires="vm:console">
          <Serial key={vm.meta.uid} vm={vm} />
        </Permitted>
      )
    case 'screen':
      return (
        <Permitted requires="vm:console">
          <Screen key={vm.meta.uid} vm={vm} />
        </Permitted>
      )
    case 'hardware':
      return <VmHardware key={vm.meta.uid} vm={vm} />
    case 'snapshots':
      return <VmSnapshots key={vm.meta.uid} vm={vm} />
    case 'backups':
      return <VmBackups vm={vm} />
    case 'placement':
      return <VmPlacement vm={vm} />
    case 'spec':
      return <VmSpec key={vm.meta.uid} vm={vm} />
    case 'logs':
      return <VmLogs key={vm.meta.uid} vm={vm} />
    case 'events':
      return <VmEvents vm={vm} />
    default:
      return <VmOverview vm={vm} />
  }
}

function Head({ vm }: { vm: Vm }) {
  const flash = useFlash(vmState(vm))
  return (
    <>
      <span className={`rounded px-1 ${flash}`} aria-live="polite">
        <StateMark state={vmState(vm)} />
      </span>
      {driverOf(vm) !== 'qemu' && <span className="chip">{driverOf(vm)}</span>}
      {vm.status.placement?.node && (
        <span className="text-dim">
          on <NodeLink name={vm.status.placement.node} />
          {vm.status.migration && `, migrating to ${vm.status.migration.to}`}
        </span>
      )}
      {endpoints(vm, location.hostname)
        .slice(0, 1)
        .map((address) => (
          <CopyText key={address} text={address} />
        ))}
      {Object.entries(vm.meta.labels ?? {}).map(([key, value]) => (
        <span key={key} className="chip">
          {value ? `${key}=${value}` : key}
        </span>
      ))}
    </>
  )
}

function ImportLock({ vm }: { vm: Vm }) {
  const plan = vm.status.import?.plan
  if (!plan) return null
  return (
    <p className="mb-3 rounded-md bg-warn-soft px-3 py-2 text-warn">
      Import plan{' '}
      <Link
        to="/p/$project/import-plans/$name"
        params={{ project: vm.meta.project ?? 'default', name: plan }}
        className="underline"
      >
        {plan}
      </Link>{' '}
      writes this VM’s disks. Until its cutover, you can only edit or delete it.
    </p>
  )
}

function Reason({ vm }: { vm: Vm }) {
  const reason = vm.status.reason ?? vm.status.warning
  if (!reason) return null
  const failed = vm.status.state === 'failed'
  return (
    <p
      className={`mb-3 rounded-md px-3 py-2 ${failed ? 'bg-bad-soft text-bad' : 'bg-warn-soft text-warn'}`}
    >
      {sentence(reason)}
    </p>
  )
}
