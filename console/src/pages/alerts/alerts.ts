// Helpers for alerts and their labels.
import { projectOf } from '../../api/refs'
import type { Schemas } from '../../api/requestTypes'
import type { Alert } from '../../api/types'
import type { Choice } from '../../components/form/choices'

export type LabelMap = Record<string, string>

export const SEVERITIES: Choice<Schemas['AlertSeverity']>[] = [
  { value: 'info', label: 'Info' },
  { value: 'warning', label: 'Warning' },
  { value: 'critical', label: 'Critical' },
]

export function formatLabels(labels: LabelMap | undefined): string {
  return Object.entries(labels ?? {})
    .map(([name, value]) => `${name}=${value}`)
    .join(', ')
}

/** Parses `vm=db, node=n*`. A part without `=` becomes a label with an empty value. */
export function parseLabels(text: string): LabelMap {
  const parts = text
    .split(/,(?=\s*\w+\s*=)/)
    .map((part) => part.trim())
    .filter(Boolean)
  return Object.fromEntries(
    parts.map((part) => {
      const [name = '', ...value] = part.split('=')
      return [name.trim(), value.join('=').trim()]
    }),
  )
}

/** The dashboard that shows an alert's subject, if there is one. */
export function dashboardOf(alert: Alert): string | undefined {
  const { project = projectOf(alert), vm, node, pool }: Partial<LabelMap> = alert.spec.labels
  const base = `/p/${project}/dashboards`
  if (vm) return `${base}/vm?vm=${encodeURIComponent(vm)}`
  if (alert.spec.scope !== 'cluster') return undefined
  if (pool) return `${base}/storage`
  return node ? `${base}/node?node=${encodeURIComponent(node)}` : undefined
}

/** The node whose disk has vanished or cannot be read, if the alert says so. */
export function nodeWithUnavailableDisk({ spec }: Alert): string | undefined {
  // The built-in rule gets a number if a user's rule has its name.
  const isAboutDisk = spec.scope === 'cluster' && /^disk-unavailable(-\d+)?$/.test(spec.rule)
  return isAboutDisk ? spec.labels.node : undefined
}
