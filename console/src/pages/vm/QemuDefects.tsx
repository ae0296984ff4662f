// Says that a guest lacks the workarounds for known defects of its QEMU.
import type { Vm } from '../../api/types'

export function QemuDefects({ vm }: { vm: Vm }) {
  const defects = vm.status.runtime?.qemu_defects ?? []
  if (defects.length === 0) return null
  return (
    <p className="mb-3 rounded-md bg-warn-soft px-3 py-2 text-warn">
      This VM is exposed to defects of QEMU: {defects.join(', ')}. Restart it to apply the
      workarounds.
    </p>
  )
}
