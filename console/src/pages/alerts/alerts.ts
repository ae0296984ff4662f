// Helpers for alerts and their labels.
import type { Alert } from '../../api/types'

export type LabelMap = Record<string, string>

export const SEVERITIES = [{ value: 'info', label: 'Info' }, { value: 'warning', label: 'Warning' }, { value: 'critical', label: 'Critical' }]

export function formatLabels(labels: LabelMap | undefined): string {
  return Object.entries(labels ?? {}).map(([name, value]) => `${name}=${value}`).join(', ')
}

/** Parses `vm=db, node=n*`. A part without `=` becomes a label with an empty value. */
export function parseLabels(text: string): LabelMap {
  const parts = text.split(/,(?=\s*\w+\s*=)/).map((part) => part.trim()).filter(Boolean)
  return Object.fromEntries(parts.map((part) => {
    const [name = '', ...value] = part.split('=')
    return [name.trim(), value.join('=').trim()]
  }))
}

/** The merge patch that turns the labels `old` into those of `text`. */
export function labelPatch(old: LabelMap | undefined, text: string): Record<string, string | null> {
  return { ...Object.fromEntries(Object.keys(old ?? {}).map((name) => [name, null])), ...parseLabels(text) }
}

/** The dashboard that shows an alert's subject, if there is one. */
export function dashboardOf(alert: Alert): string | undefined {
  const { project = alert.meta.project ?? 'default', vm, node, pool }: Partial<LabelMap> = alert.spec.labels
  const base = `/p/${project}/dashboards`
  if (vm) return `${base}/vm?vm=${encodeURIComponent(vm)}`
  if (alert.spec.scope !== 'cluster') return undefined
  if (pool) return `${base}/storage`
  return node ? `${base}/node?node=${encodeURIComponent(node)}` : undefined
}
