// The text forms of rules, forwards and address ranges, as the CLI writes them. The server validates the values.
import type { FloatingIpForward, SecurityRule } from '../../api/networking'
import { splitList } from '../../components/form/parse'

/** Reads every word, or returns the message for the first one that cannot be read. */
function readAll<T>(
  words: string[],
  read: (word: string) => T | undefined,
  form: string,
): T[] | string {
  const items: T[] = []
  for (const word of words) {
    const item = read(word)
    if (item === undefined) return `"${word}" does not have the form ${form}`
    items.push(item)
  }
  return items
}

const PROTOCOL_NUMBERS: Record<string, number> = {
  igmp: 2,
  ipip: 4,
  gre: 47,
  esp: 50,
  ah: 51,
  ospf: 89,
  vrrp: 112,
  sctp: 132,
}

function trafficText({
  protocol,
  protocol_number,
  port,
  last_port,
  icmp_type,
  icmp_code,
}: SecurityRule): string {
  if (protocol_number)
    return (
      Object.keys(PROTOCOL_NUMBERS).find((name) => PROTOCOL_NUMBERS[name] === protocol_number) ??
      `ip:${protocol_number}`
    )
  if (typeof icmp_type === 'number')
    return `${protocol.replace('v4', '')}:${icmp_type}${typeof icmp_code === 'number' ? `/${icmp_code}` : ''}`
  return port ? `${protocol}:${port}${last_port ? `-${last_port}` : ''}` : protocol
}

export function ruleText(rule: SecurityRule): string {
  const peer = rule.group ? `group:${rule.group}` : rule.cidr
  if (rule.direction === 'egress') return `${trafficText(rule)}:to=${peer ?? 'any'}`
  return `${trafficText(rule)}${peer ? `:from=${peer}` : ''}`
}

export const forwardText = ({
  port,
  vm,
  guest_port,
  protocol,
}: Record<keyof FloatingIpForward, string | number>): string =>
  `${port}:${vm}:${guest_port}${protocol === 'udp' ? '/udp' : ''}`

export interface AddressRange {
  first: string
  last: string
}

function readRange(word: string): AddressRange | undefined {
  const [, first, last] = /^([\d.]+)(?:-([\d.]+))?$/.exec(word) ?? []
  return first ? { first, last: last ?? first } : undefined
}

export const readRanges = (text: string): AddressRange[] | string =>
  readAll(splitList(text), readRange, 'FIRST-LAST')

export const rangeText = ({ first, last }: AddressRange): string => `${first}-${last}`

/** ` --flag a --flag b` */
export const flags = (flag: string, text: string): string =>
  splitList(text)
    .map((word) => ` ${flag} ${word}`)
    .join('')
