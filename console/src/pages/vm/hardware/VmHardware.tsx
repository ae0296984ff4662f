// The VM's hardware tab.
import type { Vm } from '../../../api/types'
import { Boot } from './Boot'
import { Cdroms } from './Cdroms'
import { Numa } from './Numa'
import { Disks } from './Disks'
import { HostDevices } from './HostDevices'
import { Machine } from './Machine'
import { Nics } from './Nics'
import { Performance } from './Performance'
import { Restart } from './Restart'
import { Size } from './Size'

export function VmHardware({ vm }: { vm: Vm }) {
  return (
    <div className="grid items-start gap-4 lg:grid-cols-2">
      <Size vm={vm} />
      <Machine vm={vm} />
      <Numa vm={vm} />
      <Performance vm={vm} />
      <Disks vm={vm} />
      <Nics vm={vm} />
      <Cdroms vm={vm} />
      <HostDevices vm={vm} />
      <Boot vm={vm} />
      <Restart vm={vm} />
    </div>
  )
}
