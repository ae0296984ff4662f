// Converts between a tiering policy and the text of its form.
import { replaceEntries, resetUndefined } from '../../api/mergePatch'
import type { Schemas, Spec, SpecPatch } from '../../api/requestTypes'
import type { TieringPolicy } from '../../api/types'
import { shellQuote } from '../../components/command'
import { quantityField, splitList, validationError } from '../../components/form/parse'
import { bytesFlag, durationFlag } from '../../components/format'

export type PolicyForm = ReturnType<typeof policyForm>

export function policyForm(policy?: TieringPolicy) {
  const spec = policy?.spec
  return {
    name: policy?.meta.name ?? '',
    apply: spec?.apply ?? false,
    selector: Object.entries(spec?.selector ?? {})
      .map(([key, value]) => `${key}=${value}`)
      .join(', '),
    projects: spec?.projects.join(', ') ?? '',
    pins: spec?.pins.map(({ tier, label, value }) => `${tier}:${label}=${value}`).join(', ') ?? '',
    windows: spec?.windows.map(({ from, to }) => `${from}-${to}`).join(', ') ?? '',
    time_zone: spec?.time_zone ?? '',
    low_watermark: String(spec?.low_watermark ?? ''),
    high_watermark: String(spec?.high_watermark ?? ''),
    hot_capacity: spec?.hot_capacity ? bytesFlag(spec.hot_capacity) : '',
    daily_budget: spec ? bytesFlag(spec.daily_budget) : '',
    min_stay: spec ? durationFlag(spec.min_stay) : '',
    idle_after: spec ? durationFlag(spec.idle_after) : '',
    step: spec ? durationFlag(spec.step) : '',
    bandwidth: spec?.bandwidth ? bytesFlag(spec.bandwidth) : '',
    archive_to: spec?.archive_to ?? '',
    archive_after: spec ? durationFlag(spec.archive_after) : '',
  }
}

/** Returns the groups of each item of a list field. */
function matches(field: string, text: string, pattern: RegExp, example: string): string[][] {
  return splitList(text).map((item) => {
    const found = pattern.exec(item)
    if (!found) throw validationError(`spec.${field}`, `write values such as ${example}`)
    return found.slice(1)
  })
}

/** An empty field takes its default. */
export function policySpec(form: PolicyForm): Spec<'tiering-policy'> {
  const percent = (field: 'low_watermark' | 'high_watermark') =>
    matches(field, form[field], /^(\d+)$/, '80').map(([digits]) => Number(digits))[0]
  return {
    apply: form.apply,
    selector: Object.fromEntries(
      matches('selector', form.selector, /^([^=]+)=(.*)$/, 'class=general').map(
        ([key = '', value = '']) => [key, value],
      ),
    ),
    projects: splitList(form.projects),
    pins: matches('pins', form.pins, /^(hot|warm|cold):([^=]+)=(.*)$/, 'hot:app=db').map(
      ([tier, label = '', value = '']) => ({ tier: tier as Schemas['PoolTier'], label, value }),
    ),
    windows: matches('windows', form.windows, /^(\d\d:\d\d)-(\d\d:\d\d)$/, '22:00-06:00').map(
      ([from = '', to = '']) => ({ from, to }),
    ),
    time_zone: form.time_zone.trim() || undefined,
    low_watermark: percent('low_watermark'),
    high_watermark: percent('high_watermark'),
    hot_capacity: quantityField('spec.hot_capacity', form.hot_capacity, 'storage'),
    daily_budget: quantityField('spec.daily_budget', form.daily_budget, 'storage'),
    min_stay: quantityField('spec.min_stay', form.min_stay, 'duration'),
    idle_after: quantityField('spec.idle_after', form.idle_after, 'duration'),
    step: quantityField('spec.step', form.step, 'duration'),
    bandwidth: quantityField('spec.bandwidth', form.bandwidth, 'storage'),
    archive_to: form.archive_to || undefined,
    archive_after: quantityField('spec.archive_after', form.archive_after, 'duration'),
  }
}

export function policyPatch(form: PolicyForm, old: TieringPolicy): SpecPatch<'tiering-policy'> {
  const spec = policySpec(form)
  return { ...resetUndefined(spec), selector: replaceEntries(old.spec.selector, spec.selector) }
}

export function policyCommand({
  name,
  apply,
  selector,
  projects,
  pins,
  windows,
  ...single
}: PolicyForm): string {
  const flags = (flag: string, values: string[]): string[] =>
    values.map((value) => `--${flag} ${shellQuote(value)}`)
  return [
    'novacron tiering policy create',
    name ? shellQuote(name) : 'NAME',
    ...flags('label', splitList(selector)),
    ...flags('pin', splitList(pins)),
    ...flags('window', splitList(windows)),
    ...flags('projects', projects.trim() ? [splitList(projects).join(',')] : []),
    ...Object.entries(single).flatMap(([key, value]) =>
      flags(key.replace('_', '-'), value ? [value] : []),
    ),
    ...(apply ? ['--apply'] : []),
  ].join(' ')
}
