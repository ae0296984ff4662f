// The options of select fields.
import { useList } from '../../api/queries'
import type { KindName } from '../../api/types'
import { labelsInUse } from '../table/filter'

export interface Choice<Value extends string = string> {
  value: Value
  label: string
}

/** The options of a select field, with an entry for the empty value if `none` names one. */
export function choices(names: string[], none?: string): Choice[] {
  return [
    ...(none === undefined ? [] : [{ value: '', label: none }]),
    ...names.map((name) => ({ value: name, label: name })),
  ]
}

/** The sorted names of the objects of a kind. */
export function useNames(kind: KindName, project = ''): string[] {
  return (useList(kind, project).data?.items ?? []).map((item) => item.meta.name).sort()
}

/** The labels that the project's VMs have, as `key=value`. */
export function useVmLabels(project: string): string[] {
  return labelsInUse(useList('vm', project).data?.items ?? [])
}
