// The CPU and memory usage cells of the VM list.
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { useVmMetrics } from '../../api/vmMetrics'
import { bytes, usedOf } from '../format'
import { CpuSparkline } from './Sparkline'

export function VmCpu({ vm }: { vm: Vm }) {
  return <CpuSparkline summary={useVmMetrics(projectOf(vm), vm.meta.name)} />
}

export function VmMemory({ vm }: { vm: Vm }) {
  const summary = useVmMetrics(projectOf(vm), vm.meta.name)
  const used = summary?.now?.memory
  if (!summary || used === undefined || used === null)
    return <span className="text-dim">{bytes(vm.spec.memory)}</span>
  return usedOf(used, summary.memory_max)
}
