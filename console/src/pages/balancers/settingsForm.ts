// Converts between a load balancer's spec and its settings form. Settings that the form does not show are kept.
import type { Schemas, SpecPatch } from '../../api/requestTypes'
import type { LoadBalancer } from '../../api/types'
import {
  pairsText,
  readPairs,
  requiredDurationField,
  requiredNumberField,
} from '../../components/form/parse'
import { durationFlag } from '../../components/format'

type Listener = Schemas['BalancerListener']
type Backend = NonNullable<SpecPatch<'load-balancer'>['backends']>[number]
type Route = Schemas['BalancerRoute']

export const listenerRow = (was: Listener) => ({
  was,
  protocol: was.protocol,
  port: String(was.port),
  backend: was.backend ?? '',
})

export const backendRow = (was: Backend) => ({
  was,
  name: was.name,
  labels: pairsText(Object.entries(was.labels)),
  port: String(was.port),
  protocol: was.protocol ?? 'http',
  algorithm: was.algorithm ?? 'round_robin',
  healthPath: was.health?.kind === 'http' ? (was.health.path ?? '/') : '',
})

export const routeRow = (was: Route) => ({
  was,
  host: was.host ?? '',
  path: was.path ?? '',
  backend: was.backend ?? '',
})

export function settingsForm({ spec }: LoadBalancer) {
  const sent: Partial<typeof spec> = spec
  return {
    listeners: spec.listeners.map(listenerRow),
    backends: spec.backends.map(backendRow),
    routes: (sent.routes ?? []).map(routeRow),
    floatingIp: spec.floating_ip ?? '',
    drainTimeout: durationFlag(spec.drain_timeout),
    accessLog: spec.access_log,
    chain: '',
    key: '',
  }
}
export type SettingsForm = ReturnType<typeof settingsForm>

function readBackend(row: SettingsForm['backends'][number], index: number): Backend {
  const { was, name, protocol, algorithm } = row
  const path = row.healthPath.trim()
  const health: Backend['health'] =
    path === backendRow(was).healthPath
      ? was.health
      : { ...was.health, kind: path ? 'http' : 'auto', path: path || '/' }
  return {
    ...was,
    name,
    protocol,
    algorithm,
    health,
    labels: Object.fromEntries(readPairs(`spec.backends[${index}].labels`, row.labels)),
    port: requiredNumberField(`spec.backends[${index}].port`, row.port),
  }
}

export function settingsPatch(form: SettingsForm): SpecPatch<'load-balancer'> {
  return {
    listeners: form.listeners.map(({ was, protocol, port, backend }, index) => ({
      ...was,
      protocol,
      port: requiredNumberField(`spec.listeners[${index}].port`, port),
      backend: backend || undefined,
    })),
    backends: form.backends.map(readBackend),
    routes: form.routes.map(({ was, host, path, backend }) => ({
      ...was,
      host: host.trim() || undefined,
      path: path.trim() || undefined,
      backend: backend || undefined,
      redirect: backend ? undefined : was.redirect,
    })),
    floating_ip: form.floatingIp || null,
    drain_timeout: requiredDurationField('spec.drain_timeout', form.drainTimeout),
    access_log: form.accessLog,
    // The server never returns the keys, so the list is sent only to replace it.
    ...(form.chain.trim() && { certificates: [{ chain: form.chain, key: form.key }] }),
  }
}
