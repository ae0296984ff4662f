// The form of a new load balancer: its spec, and the equivalent command.
import type { Schemas, Spec } from '../../api/requestTypes'
import { commandLine, repeated } from '../../components/command'
import { readPairs } from '../../components/form/parse'

type Backend = Spec<'load-balancer'>['backends'][number]

export interface BalancerForm {
  name: string
  protocol: Schemas['ListenerProtocol']
  port: string
  labels: string
  targetPort: string
  healthPath: string
  algorithm: NonNullable<Backend['algorithm']>
  floatingIp: string
  chain: string
  key: string
  healthHost: string
  /** How the targets are reached: without TLS, with verified TLS, or with any certificate. */
  targetTls: string
  serverName: string
  targetCa: string
  trustedProxies: string
  threads: string
}

export const EMPTY_FORM: BalancerForm = {
  name: '',
  protocol: 'http',
  port: '8080',
  labels: '',
  targetPort: '80',
  healthPath: '',
  algorithm: 'round_robin',
  floatingIp: '',
  chain: '',
  key: '',
  healthHost: '',
  targetTls: 'off',
  serverName: '',
  targetCa: '',
  trustedProxies: '',
  threads: '',
}

export const isHttp = (form: BalancerForm): boolean =>
  form.protocol === 'http' || form.protocol === 'https'

export const needsCertificate = (form: BalancerForm): boolean =>
  form.protocol === 'https' || form.protocol === 'tls'

export const allowsTargetTls = (form: BalancerForm): boolean =>
  form.protocol !== 'udp' && form.protocol !== 'tls_passthrough'

/** The form without the values of its hidden fields. */
function visible(form: BalancerForm): BalancerForm {
  const forHttp = (text: string): string => (isHttp(form) ? text.trim() : '')
  const targetTls = allowsTargetTls(form) ? form.targetTls : 'off'
  const healthHost = forHttp(form.healthHost)
  return {
    ...form,
    targetTls,
    healthHost,
    healthPath: forHttp(form.healthPath) || (healthHost && '/'),
    trustedProxies: forHttp(form.trustedProxies),
    threads: form.protocol === 'udp' ? '' : form.threads.trim(),
    serverName: targetTls === 'off' ? '' : form.serverName.trim(),
    targetCa: targetTls === 'verify' ? form.targetCa.trim() : '',
  }
}

function targetTls(form: BalancerForm): Backend['tls'] {
  if (form.targetTls === 'off') return undefined
  return {
    server_name: form.serverName || undefined,
    ca_certificate: form.targetCa || undefined,
    insecure_skip_verify: form.targetTls === 'skip',
  }
}

export function balancerSpec(values: BalancerForm): Spec<'load-balancer'> {
  const form = visible(values)
  const backend: Backend = {
    name: 'default',
    labels: Object.fromEntries(readPairs('spec.backends[0].labels', form.labels)),
    port: Number(form.targetPort),
    protocol: isHttp(form) ? 'http' : form.protocol === 'udp' ? 'udp' : 'tcp',
    algorithm: form.algorithm,
    health: form.healthPath
      ? { kind: 'http', path: form.healthPath, host: form.healthHost || undefined }
      : {},
    tls: targetTls(form),
  }
  return {
    listeners: [{ protocol: form.protocol, port: Number(form.port) }],
    backends: [backend],
    certificates: needsCertificate(form) ? [{ chain: form.chain, key: form.key }] : [],
    floating_ip: form.floatingIp.trim() || undefined,
    xff_trusted_cidrs: repeated('', form.trustedProxies).map(([, cidr]) => cidr),
    threads: form.threads ? Number(form.threads) : undefined,
  }
}

export function balancerCommand(values: BalancerForm): string {
  const form = visible(values)
  return commandLine(
    ['lb', 'create', form.name],
    [
      ['listen', `${form.protocol.replace('_', '-')}:${form.port}`],
      ...repeated('target-label', form.labels),
      ['target-port', form.targetPort],
      [
        'health',
        form.healthPath && `http:${form.healthHost && `//${form.healthHost}`}${form.healthPath}`,
      ],
      ['target-server-name', form.serverName],
      ['target-ca', form.targetCa && 'ca.pem'],
      ['target-tls-skip-verify', form.targetTls === 'skip'],
      ...repeated('xff-trusted-cidr', form.trustedProxies),
      [
        'algorithm',
        form.algorithm === EMPTY_FORM.algorithm ? '' : form.algorithm.replace('_', '-'),
      ],
      ['threads', form.threads],
      ['floating-ip', form.floatingIp.trim()],
      ['certificate', needsCertificate(form) ? 'chain.pem' : ''],
      ['key', needsCertificate(form) ? 'key.pem' : ''],
    ],
  )
}
