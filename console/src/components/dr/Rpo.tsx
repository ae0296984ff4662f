// The current RPO of a DR plan.
import type { DrPlan } from '../../api/types'
import { Dash } from '../cells'
import { span } from '../format'
import { useNow } from '../hooks'

/** The age of the oldest backup that a failover would use. */
export function Rpo({
  plan: {
    status: { readiness },
  },
}: {
  plan: DrPlan
}) {
  const now = useNow()
  if (!readiness?.recovery_point) return <Dash />
  return (
    <span className={readiness.rpo_missed ? 'text-warn' : ''}>
      {span(now - Date.parse(readiness.recovery_point))}
    </span>
  )
}
