// Decides which alerts to show, and in which state.
import type { Alert } from '../api/types'

/** A built-in rule raises an alert for the operators and one for the project; a user who sees both needs only the first. */
export function withoutCopies(alerts: Alert[]): Alert[] {
  const originals = new Set(
    alerts.filter((alert) => alert.spec.scope === 'cluster').map((alert) => alert.spec.fingerprint),
  )
  return alerts.filter(
    (alert) => alert.spec.scope === 'cluster' || !originals.has(alert.spec.fingerprint),
  )
}

export function alertState(alert: Alert): string {
  const { state, evaluation } = alert.status
  return state === 'firing' && evaluation?.silenced_by?.length ? 'silenced' : (state ?? 'pending')
}
