// The name, disks and NICs that a VM has on its remote hypervisor.
import type { ReactNode } from 'react'
import type { Vm } from '../../api/types'
import { bytes, words } from '../../components/format'
import { DetailList, Panel } from '../../components/Page'

export function RemoteDevices({ vm }: { vm: Vm }) {
  const info = vm.status.remote?.vm
  const details: [string, ReactNode][] = info
    ? [
        ['Name there', `${info.name} (${info.id})`],
        ['Firmware', words(info.firmware)],
        ...info.disks.map((disk, index): [string, ReactNode] => [
          `Disk ${index}`,
          `${bytes(disk.size)}, ${disk.path}`,
        ]),
        ...info.nics.map((nic, index): [string, ReactNode] => [
          `NIC ${index}`,
          `${nic.mac} on ${nic.network}`,
        ]),
      ]
    : []
  return (
    <Panel title={`On hypervisor ${vm.spec.remote?.hypervisor ?? ''}`}>
      {info ? (
        <DetailList details={details} />
      ) : (
        <p className="text-dim">The VM has not been created there yet.</p>
      )}
    </Panel>
  )
}
