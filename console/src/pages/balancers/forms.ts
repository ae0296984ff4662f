// The form of a new load balancer: its spec, and the equivalent command.
import { commandLine, readPairs, repeated } from '../backups/forms'

export interface BalancerForm {
  name: string
  protocol: string
  port: string
  labels: string
  targetPort: string
  healthPath: string
  algorithm: string
  floatingIp: string
  chain: string
  key: string
}

export const EMPTY_FORM: BalancerForm = {
  name: '', protocol: 'http', port: '8080', labels: '', targetPort: '80', healthPath: '', algorithm: 'round_robin', floatingIp: '', chain: '', key: '',
}

export const isHttp = (form: BalancerForm): boolean => form.protocol === 'http' || form.protocol === 'https'

export const needsCertificate = (form: BalancerForm): boolean => form.protocol === 'https' || form.protocol === 'tls'

const healthPath = (form: BalancerForm): string => (isHttp(form) ? form.healthPath.trim() : '')

export function balancerSpec(form: BalancerForm): object {
  const path = healthPath(form)
  const backend = {
    name: 'default',
    labels: Object.fromEntries(readPairs('spec.backends[0].labels', form.labels)),
    port: Number(form.targetPort),
    protocol: isHttp(form) ? 'http' : form.protocol === 'udp' ? 'udp' : 'tcp',
    algorithm: form.algorithm,
    health: path ? { kind: 'http', path } : {},
  }
  return {
    listeners: [{ protocol: form.protocol, port: Number(form.port) }],
    backends: [backend],
    certificates: needsCertificate(form) ? [{ chain: form.chain, key: form.key }] : [],
    floating_ip: form.floatingIp.trim() || undefined,
  }
}

export function balancerCommand(form: BalancerForm): string {
  const path = healthPath(form)
  return commandLine(['lb', 'create', form.name], [
    ['listen', `${form.protocol.replace('_', '-')}:${form.port}`],
    ...repeated('target-label', form.labels),
    ['target-port', form.targetPort],
    ['health', path && `http:${path}`],
    ['algorithm', form.algorithm === EMPTY_FORM.algorithm ? '' : form.algorithm.replace('_', '-')],
    ['floating-ip', form.floatingIp.trim()],
    ['certificate', needsCertificate(form) ? 'chain.pem' : ''],
    ['key', needsCertificate(form) ? 'key.pem' : ''],
  ])
}
