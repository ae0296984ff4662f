// Converts between the form of an uplink, its spec and the CLI line.
import type { Schemas } from '../../api/requestTypes'
import type { Uplink } from '../../api/types'
import { commandLine } from '../../components/command'
import { splitList, wholeNumberField } from '../../components/form/parse'

export type BondMode = Schemas['BondMode']

export interface UplinkForm {
  name: string
  nics: string
  bond: BondMode | ''
  mtu: string
  overrides: { node: string; nics: string }[]
}

/** The form is empty without an uplink. */
export function uplinkForm(uplink?: Uplink): UplinkForm {
  const overrides = uplink?.spec.overrides ?? []
  return {
    name: uplink?.meta.name ?? '',
    nics: uplink?.spec.nics.join(', ') ?? '',
    bond: uplink?.spec.bond ?? '',
    mtu: String(uplink?.spec.mtu ?? ''),
    overrides: overrides.map(({ node, nics }) => ({ node, nics: nics.join(', ') })),
  }
}

export function uplinkSpec(form: UplinkForm) {
  return {
    nics: splitList(form.nics),
    bond: form.bond || undefined,
    mtu: wholeNumberField('spec.mtu', form.mtu),
    overrides: form.overrides.map(({ node, nics }) => ({ node, nics: splitList(nics) })),
  }
}

/** `before` is the form of the existing uplink. */
export function uplinkCommand(form: UplinkForm, before?: UplinkForm): string {
  // `uplink set` has no flag that clears one of these.
  const fields = ['nics', 'bond', 'mtu'] as const
  if (before && fields.some((field) => before[field] !== '' && form[field].trim() === ''))
    return commandLine(['uplink', 'edit', form.name], [])
  const nicList = (text: string) => splitList(text).join(',')
  const overrides = form.overrides.filter(({ node }) => node)
  const removed = (before?.overrides ?? []).filter(({ node }) =>
    overrides.every((kept) => kept.node !== node),
  )
  return commandLine(
    ['uplink', before ? 'set' : 'create', form.name || 'NAME'],
    [
      ['nics', nicList(form.nics)],
      ['bond', form.bond.replace('_', '-')],
      ['mtu', form.mtu.trim()],
      ...overrides.map(({ node, nics }): [string, string] => [
        'node-nics',
        `${node}=${nicList(nics)}`,
      ]),
      ...removed.map(({ node }): [string, string] => ['no-node-nics', node]),
    ],
  )
}
