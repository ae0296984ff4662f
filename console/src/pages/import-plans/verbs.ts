// The verbs of an import plan that act on single VMs, and the VMs that each applies to.
import type { BulkImport, ImportedVm } from '../../api/types'

export type Verb = 'test' | 'cutover' | 'rollback'

export const VERBS: { verb: Verb; label: string }[] = [
  { verb: 'test', label: 'Test' },
  { verb: 'cutover', label: 'Cut over' },
  { verb: 'rollback', label: 'Roll back' },
]

const hasRequest = (vm: ImportedVm, verb: Verb): boolean =>
  vm.requests.some(({ action }) => action === verb)

export const scheduledTime = ({ requests }: Pick<ImportedVm, 'requests'>) =>
  requests.find(({ action }) => action === 'cutover')?.start_at

export function appliesTo(plan: BulkImport, verb: Verb, vm: ImportedVm): boolean {
  if (vm.state === 'rolling_back' || vm.step === 'rolled_back' || vm.step === 'abandoned')
    return false
  const hasBegun = vm.may_have_run || vm.state === 'cutting_over'
  if (verb === 'rollback') {
    return hasBegun || hasRequest(vm, 'cutover') || Boolean(reportOf(plan, vm)?.stopped_source)
  }
  const isTestable = !vm.cold && !hasRequest(vm, 'test')
  return !hasBegun && (verb === 'cutover' || isTestable)
}

export const eligibleVms = (plan: BulkImport, verb: Verb): ImportedVm[] =>
  plan.status.vms.filter((vm) => appliesTo(plan, verb, vm))

export const reportOf = ({ status }: BulkImport, vm: ImportedVm) =>
  status.reports.find((report) => report.vm_uid === vm.vm_uid)
