// Says that a guest still runs on the QEMU from before its node's update.
import type { Vm } from '../../api/types'

export function OutdatedHypervisor({ vm }: { vm: Vm }) {
  if (!vm.status.runtime?.outdated_hypervisor) return null
  return (
    <p className="mb-3 rounded-md bg-warn-soft px-3 py-2 text-warn">
      This VM runs on an older QEMU than the one installed on its node. Restart or migrate it to use
      the installed version.
    </p>
  )
}
