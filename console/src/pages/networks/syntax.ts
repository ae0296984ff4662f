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

export const RULE_FORM = 'PROTOCOL[:PORTS][:from=PEER|:to=PEER]'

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
/** The numbers in ICMP and in ICMPv6. */
const ICMP_TYPES = new Map([
  ['echo-request', [8, 128]],
  ['echo-reply', [0, 129]],
  ['destination-unreachable', [3, 1]],
  ['time-exceeded', [11, 3]],
  ['parameter-problem', [12, 4]],
])
const RULE = new RegExp(
  `^(tcp|udp|icmp|icmpv4|icmpv6|ip|any|${Object.keys(PROTOCOL_NUMBERS).join('|')})(?::([^:=]+))?(?::(from|to)=(.+))?$`,
)

/** With `icmp`, a number is a type of IPv4, and a name stands for its type in both versions. */
function readType({ protocol, cidr }: SecurityRule, item: string): Partial<SecurityRule>[] {
  const [, name = '', code] = /^([^/]+)(?:\/(\d+))?$/.exec(item) ?? []
  const named = ICMP_TYPES.get(name)
  if (!named && !/^\d+$/.test(name)) return []
  const both = cidr ? [cidr.includes(':')] : [false, true]
  const versions = protocol === 'icmp' && named && !code ? both : [protocol === 'icmpv6']
  return versions.map((isIpv6) => ({
    protocol: isIpv6 ? 'icmpv6' : 'icmpv4',
    icmp_type: named?.[Number(isIpv6)] ?? Number(name),
    ...(code && { icmp_code: Number(code) }),
  }))
}

/** The fields of the rules for one port range, ICMP type or protocol number; none if it is malformed. */
function readItem(rule: SecurityRule, item: string): Partial<SecurityRule>[] {
  if (rule.protocol === 'ip' && !rule.protocol_number)
    return /^\d+$/.test(item) ? [{ protocol_number: Number(item) }] : []
  if (rule.protocol.startsWith('icmp')) return readType(rule, item)
  const [, first, last] = /^(\d+)(?:-(\d+))?$/.exec(item) ?? []
  return first ? [{ port: Number(first), ...(last && { last_port: Number(last) }) }] : []
}

/** One rule for each item of the word's list. */
function readRule(word: string): SecurityRule[] | undefined {
  const [, name, list, side, peer = 'any'] = RULE.exec(word) ?? []
  if (!name) return undefined
  const number = PROTOCOL_NUMBERS[name]
  const rule: SecurityRule = {
    protocol: number ? 'ip' : (name as SecurityRule['protocol']),
    direction: side === 'to' ? 'egress' : 'ingress',
  }
  if (number) rule.protocol_number = number
  if (peer.startsWith('group:')) rule.group = peer.slice('group:'.length)
  else if (peer !== 'any') rule.cidr = peer
  const items = list?.split(',').map((item) => readItem(rule, item)) ?? [[{}]]
  return items.some((item) => item.length === 0)
    ? undefined
    : items.flat().map((item) => ({ ...rule, ...item }))
}

/** A comma belongs to a list, unless a space follows it. */
export const ruleWords = (text: string): string[] => text.split(/,?\s+/).filter(Boolean)

export function readRules(text: string): SecurityRule[] | string {
  const rules = readAll(ruleWords(text), readRule, RULE_FORM)
  return typeof rules === 'string' ? rules : rules.flat()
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

export const FORWARD_FORM = 'PORT:VM:GUEST[/udp]'

function readForward(word: string): FloatingIpForward | undefined {
  const [, port, vm, guest, protocol] = /^(\d+):([^:]+):(\d+)(?:\/(tcp|udp))?$/.exec(word) ?? []
  return vm
    ? {
        port: Number(port),
        vm,
        guest_port: Number(guest),
        protocol: protocol === 'udp' ? 'udp' : 'tcp',
      }
    : undefined
}

export const readForwards = (text: string): FloatingIpForward[] | string =>
  readAll(splitList(text), readForward, FORWARD_FORM)

export const forwardText = ({ port, vm, guest_port, protocol }: FloatingIpForward): string =>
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
