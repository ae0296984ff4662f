// What a VM is, and whether it is safe.
import type { ReactNode } from 'react'
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { Ago, PageLink } from '../../components/cells'
import { bytes } from '../../components/format'
import { DetailList, KeyFigures, Panel } from '../../components/Page'
import { addressText, guestText } from '../../components/vm/connect'
import { supports } from '../../components/vm/driver'
import { useVmDetails } from '../vms/useVmDetails'
import { ScreenPreview } from './ScreenPreview'

export function VmSummary({ vm }: { vm: Vm }) {
  const { isLoading, diskBytes, lastBackup } = useVmDetails([vm], false)
  const unknown = isLoading ? '…' : 'unknown'
  const path = `/p/${projectOf(vm)}/vms/${vm.meta.name}`

  const figures: [string, ReactNode][] = [
    ['CPUs', vm.spec.cpus],
    ['Memory', bytes(vm.spec.memory)],
  ]
  const details: [string, ReactNode][] = [
    ['Guest addresses', addressText(vm)],
    ['Delete protection', vm.spec.protected ? 'on' : 'off'],
  ]
  if (!vm.spec.remote) details.unshift(['Guest', guestText(vm)])

  if (supports(vm, 'failover'))
    details.push([
      'High availability',
      <PageLink key="ha" to={`${path}/hardware`}>
        {vm.spec.ha === 'none' ? 'off' : 'on'}
      </PageLink>,
    ])

  const { replication } = vm.status
  if (replication)
    details.push([
      'Replication',
      <PageLink
        key="replication"
        to={`/p/${projectOf(vm)}/replications/${replication.replication}`}
      >
        {replication.role} in {replication.replication}
      </PageLink>,
    ])

  if (supports(vm, 'volumes')) {
    const size = diskBytes(vm)
    figures.push(['Storage', size === undefined ? unknown : bytes(size)])

    const time = lastBackup(vm)
    const missing = time === null ? 'none' : unknown
    details.push([
      'Last backup',
      <PageLink key="backup" to={`${path}/backups`}>
        {time ? <Ago time={time} /> : missing}
      </PageLink>,
    ])
  }

  return (
    <div className="col-span-full flex min-w-0 gap-4 max-lg:flex-col">
      {supports(vm, 'screen') && <ScreenPreview key={vm.meta.uid} vm={vm} />}
      <section aria-label="Summary" className="min-w-0 flex-1 space-y-3">
        <KeyFigures figures={figures} />
        <Panel>
          <DetailList details={details} />
        </Panel>
      </section>
    </div>
  )
}
