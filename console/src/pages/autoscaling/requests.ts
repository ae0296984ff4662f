// The API requests of the auto-scaling pages.
import { fetchObject } from '../../api/cache'
import { request } from '../../api/client'
import { patchSpec } from '../../api/objects'
import { projectOf } from '../../api/refs'
import type { KnownFields, Schemas, SpecPatch } from '../../api/requestTypes'
import type { AnyObject, ScalingGroup, ScalingSimulation } from '../../api/types'
import { onSteps } from '../../components/chart/data'

/** Fails if another client has changed the spec since `old` was read. A change of the status does not matter. */
export async function patchUnlessEdited<
  K extends 'scaling-group' | 'template',
  Value extends SpecPatch<K>,
>(kind: K, old: AnyObject, spec: Value & KnownFields<Value, SpecPatch<K>>): Promise<void> {
  const current = await fetchObject(kind, projectOf(old), old.meta.name)
  await patchSpec<K, Value>(
    kind,
    current.meta.generation === old.meta.generation ? current : old,
    spec,
  )
}

export interface LoadSeries {
  values: (number | null)[]
  step: number
  start?: string
}

/** The recorded load of the group's first target during the last week. */
export async function pastLoad(group: ScalingGroup, step: number): Promise<LoadSeries> {
  const metric = group.spec.policy.targets[0]?.metric ?? ''
  const query = `max(avg_over_time(novacron_scaling_group_load{scaling_group="${group.meta.name}",metric=~"${metric}0?"}[${step}s]))`
  const end = Math.floor(Date.now() / 1000)
  const age = Math.min(end - Math.floor(Date.parse(group.meta.created) / 1000), 7 * 86_400)
  const start = end - Math.min(Math.floor(age / step), 10_000) * step
  const parameters = new URLSearchParams({
    query,
    start: String(start),
    end: String(end),
    step: String(step),
    project: projectOf(group),
  })
  const { series } = await request<Schemas['MetricQueryResult']>(
    'GET',
    `/v1/metrics/query?${parameters}`,
  )
  const values = onSteps(series[0]?.points ?? [], { start, end, step }).map(([, value]) => value)
  return { values, step, start: new Date(start * 1000).toISOString() }
}

export function simulate(
  project: string,
  body: Schemas['ScalingSimulationRequest'],
): Promise<ScalingSimulation> {
  return request<ScalingSimulation>(
    'POST',
    `/v1/projects/${encodeURIComponent(project)}/scaling-simulations`,
    { body },
  )
}
