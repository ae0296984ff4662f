// Saves the rows of the VM table as CSV, with exact sizes and times.
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { downloadText } from '../../components/download'
import { vmState } from '../../components/state'
import { toCsv, type CsvValue } from '../../components/table/csv'
import { imageOf } from '../../components/vm/driver'
import { firstAddress } from './columns'
import type { VmDetails } from './useVmDetails'

/** Excel reads a file as UTF-8 only if it starts with this. */
const BYTE_ORDER_MARK = '\uFEFF'

const FIELDS: Record<string, (vm: Vm, details: VmDetails) => CsvValue> = {
  name: (vm) => vm.meta.name,
  project: projectOf,
  state: (vm) => vmState(vm),
  node: (vm) => vm.status.placement?.node,
  cpus: (vm) => vm.spec.cpus,
  memory_bytes: (vm) => vm.spec.memory,
  disk_bytes: (vm, details) => details.diskBytes(vm) ?? 'unknown',
  address: firstAddress,
  os: (vm) => vm.status.runtime?.agent?.os,
  ha: (vm) => vm.spec.ha,
  last_backup_at: (vm, details) => {
    const time = details.lastBackup(vm)
    return time === undefined ? 'unknown' : time
  },
  image: imageOf,
  owner: (vm) => vm.meta.owner,
  created_at: (vm) => vm.meta.created,
}

export function exportCsv(vms: Vm[], details: VmDetails): void {
  const rows = vms.map((vm) => Object.values(FIELDS).map((read) => read(vm, details)))
  downloadText('vms.csv', BYTE_ORDER_MARK + toCsv([Object.keys(FIELDS), ...rows]), 'text/csv')
}
