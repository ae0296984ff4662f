// Converts between security group rules and the rows of their table.
import type { SecurityRule } from '../../api/networking'
import { validationError } from '../../components/form/parse'

export interface RuleRow {
  direction: 'ingress' | 'egress'
  protocol: SecurityRule['protocol']
  /** A port or range, an ICMP type with an optional code, or a protocol number. */
  detail: string
  /** `any`, `cidr`, or `group:NAME`. */
  peer: string
  cidr: string
}

export const BLANK_RULE: RuleRow = {
  direction: 'ingress',
  protocol: 'tcp',
  detail: '',
  peer: 'any',
  cidr: '',
}

export const GROUP_PREFIX = 'group:'

const PORTS = { label: 'Ports', placeholder: 'All', example: 'a port or range, such as 8000-8080' }
const TYPE = { label: 'ICMP type', placeholder: 'All', example: 'a type or type/code, such as 3/4' }

/** The meaning of `detail` for the protocols that have one. */
export const DETAILS: Partial<Record<RuleRow['protocol'], typeof PORTS>> = {
  tcp: PORTS,
  udp: PORTS,
  icmpv4: TYPE,
  icmpv6: TYPE,
  ip: { label: 'Number', placeholder: '47', example: 'a protocol number, such as 47 for GRE' },
}

export function ruleRow(rule: SecurityRule): RuleRow {
  const joined = (separator: string, ...parts: (number | null | undefined)[]) =>
    parts.filter((part) => typeof part === 'number').join(separator)
  return {
    direction: rule.direction ?? 'ingress',
    protocol: rule.protocol,
    detail:
      joined('-', rule.port, rule.last_port, rule.protocol_number) ||
      joined('/', rule.icmp_type, rule.icmp_code),
    peer: rule.group ? GROUP_PREFIX + rule.group : rule.cidr ? 'cidr' : 'any',
    cidr: rule.cidr ?? '',
  }
}

/** Throws a problem for the field of row `index` that cannot be read. */
export function readRuleRow(row: RuleRow, index: number): SecurityRule {
  const cidr = row.cidr.trim()
  // Without an address the rule would allow every peer.
  if (row.peer === 'cidr' && !cidr)
    throw validationError(`spec.rules[${index}].cidr`, 'enter an address or a prefix')
  return {
    direction: row.direction,
    protocol: row.protocol,
    ...readDetail(row, `spec.rules[${index}].port`),
    ...(row.peer === 'cidr' && { cidr }),
    ...(row.peer.startsWith(GROUP_PREFIX) && { group: row.peer.slice(GROUP_PREFIX.length) }),
  }
}

function readDetail({ protocol, detail }: RuleRow, field: string): Partial<SecurityRule> {
  const meaning = DETAILS[protocol]
  const text = detail.replaceAll(' ', '')
  if (!meaning || (!text && protocol !== 'ip')) return {}
  const form = meaning === PORTS ? /^\d+(-\d+)?$/ : meaning === TYPE ? /^\d+(\/\d+)?$/ : /^\d+$/
  if (!form.test(text)) throw validationError(field, `enter ${meaning.example}`)
  const [first, second] = text.split(/[-/]/).map(Number)
  if (meaning === PORTS) return { port: first, last_port: second }
  return meaning === TYPE ? { icmp_type: first, icmp_code: second } : { protocol_number: first }
}
