// The text forms of rules, forwards and address ranges, as the CLI writes them. The server validates the values.
import type { FloatingIpForward, SecurityRule } from '../../api/networking'

export const wordsOf = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean)

/** Reads every word, or returns the message for the first one that cannot be read. */
function readAll<T>(text: string, read: (word: string) => T | undefined, form: string): T[] | string {
  const items: T[] = []
  for (const word of wordsOf(text)) {
    const item = read(word)
    if (item === undefined) return `"${word}" does not have the form ${form}`
    items.push(item)
  }
  return items
}

export const RULE_FORM = 'PROTOCOL[:PORT[-PORT]][:from=PEER|:to=PEER]'

function readRule(word: string): SecurityRule | undefined {
  const match = /^(tcp|udp|icmp|any)(?::(\d+)(?:-(\d+))?)?(?::(from|to)=(.+))?$/.exec(word)
  if (!match) return undefined
  const [, protocol, first, last, side, peer = 'any'] = match
  const rule: SecurityRule = { protocol: protocol as SecurityRule['protocol'], direction: side === 'to' ? 'egress' : 'ingress' }
  if (first) rule.port = Number(first)
  if (last) rule.last_port = Number(last)
  if (peer.startsWith('group:')) rule.group = peer.slice('group:'.length)
  else if (peer !== 'any') rule.cidr = peer
  return rule
}

export const readRules = (text: string): SecurityRule[] | string => readAll(text, readRule, RULE_FORM)

export function ruleText({ protocol, port, last_port, direction, group, cidr }: SecurityRule): string {
  const ports = port ? `:${port}${last_port ? `-${last_port}` : ''}` : ''
  const peer = group ? `group:${group}` : cidr
  if (direction === 'egress') return `${protocol}${ports}:to=${peer ?? 'any'}`
  return `${protocol}${ports}${peer ? `:from=${peer}` : ''}`
}

export const FORWARD_FORM = 'PORT:VM:GUEST[/udp]'

function readForward(word: string): FloatingIpForward | undefined {
  const [, port, vm, guest, protocol] = /^(\d+):([^:]+):(\d+)(?:\/(tcp|udp))?$/.exec(word) ?? []
  return vm ? { port: Number(port), vm, guest_port: Number(guest), protocol: protocol === 'udp' ? 'udp' : 'tcp' } : undefined
}

export const readForwards = (text: string): FloatingIpForward[] | string => readAll(text, readForward, FORWARD_FORM)

export const forwardText = ({ port, vm, guest_port, protocol }: FloatingIpForward): string => `${port}:${vm}:${guest_port}${protocol === 'udp' ? '/udp' : ''}`

export interface AddressRange {
  first: string
  last: string
}

function readRange(word: string): AddressRange | undefined {
  const [, first, last] = /^([\d.]+)(?:-([\d.]+))?$/.exec(word) ?? []
  return first ? { first, last: last ?? first } : undefined
}

export const readRanges = (text: string): AddressRange[] | string => readAll(text, readRange, 'FIRST-LAST')

export const rangeText = ({ first, last }: AddressRange): string => `${first}-${last}`

/** ` --flag a --flag b` */
export const flags = (flag: string, text: string): string => wordsOf(text).map((word) => ` ${flag} ${word}`).join('')
