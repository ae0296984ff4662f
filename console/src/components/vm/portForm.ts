// Converts between a NIC's port settings and the text of their form fields.
import type { Nic } from '../../api/types'
import { splitList } from '../form/parse'

export type PortForm = Record<
  'ip' | 'security_groups' | 'allowed_addresses' | 'bandwidth_mbps',
  string
>

export function portForm(nic: Nic = {}): PortForm {
  return {
    ip: nic.ip ?? '',
    security_groups: nic.security_groups?.join(' ') ?? '',
    allowed_addresses: nic.allowed_addresses?.join(' ') ?? '',
    bandwidth_mbps: String(nic.bandwidth_mbps ?? ''),
  }
}

/** Empty fields are undefined, so they are not sent. */
export function portSettings(form: PortForm): Pick<Nic, keyof PortForm> {
  const list = (text: string) => (text.trim() ? splitList(text) : undefined)
  return {
    ip: form.ip.trim() || undefined,
    security_groups: list(form.security_groups),
    allowed_addresses: list(form.allowed_addresses),
    bandwidth_mbps: form.bandwidth_mbps ? Number(form.bandwidth_mbps) : undefined,
  }
}
