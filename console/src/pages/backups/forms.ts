// Converts between the forms of policies and DR plans, their specs, and the equivalent CLI lines.
import { replaceEntries, resetUndefined } from '../../api/mergePatch'
import type { Schemas, Spec, SpecPatch } from '../../api/requestTypes'
import type { BackupPolicy, DrPlan } from '../../api/types'
import { commandLine, repeated } from '../../components/command'
import { mappingOptions, type Mapping } from '../../components/form/NetworkMapping'
import {
  pairsText,
  quantityField,
  readPairs,
  splitList,
  validationError,
} from '../../components/form/parse'
import { bytesFlag, interval } from '../../components/format'

export const DAYS = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun'] as const
export const RULES = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const

export interface PolicyForm extends Record<(typeof RULES)[number], string> {
  name: string
  scope: 'all' | 'chosen'
  vms: string[]
  labels: string
  repository: string
  replica: string
  excludeDisks: string
  at: string
  every: string
  days: Schemas['BackupDay'][]
  timeZone: string
  bandwidth: string
  quota: string
  scrub: boolean
  bootTest: boolean
  bootTimeout: string
}

export interface PlanForm {
  name: string
  repository: string
  /** The VMs of each step of the start order. */
  steps: { vms: string[] }[]
  networks: Mapping[]
  pool: string
  rpoTarget: string
  bootTimeout: string
  instant: boolean
  /** Undefined leaves it to the server. */
  keepIdentity: boolean | undefined
}

/** The API leaves an empty list out. */
export const listText = (names: string[] | undefined): string => names?.join(', ') ?? ''

const selectsAll = ({ spec }: BackupPolicy): boolean =>
  !spec.vms && Object.keys(spec.selector).length === 0

export function selectionText(policy: BackupPolicy): string {
  const { vms, selector } = policy.spec
  const labels = pairsText(Object.entries(selector))
  const parts = [listText(vms ?? []), labels && `VMs labelled ${labels}`].filter(Boolean)
  return selectsAll(policy) ? 'all VMs' : parts.join('; ') || 'no VMs'
}

function selection(form: PolicyForm): Pick<Spec<'backup-policy'>, 'selector' | 'vms'> {
  if (form.scope === 'all') return { selector: {}, vms: undefined }
  const labels = readPairs('spec.selector', form.labels)
  // Without labels and without a list, a policy would select every VM.
  const needsList = form.vms.length > 0 || labels.length === 0
  return { selector: Object.fromEntries(labels), vms: needsList ? form.vms : undefined }
}

export function policyForm(policy?: BackupPolicy): PolicyForm {
  const spec = policy?.spec
  const keep = (rule: (typeof RULES)[number], initial = ''): string =>
    spec ? String(spec.keep[rule] || '') : initial
  return {
    name: policy?.meta.name ?? '',
    scope: !policy || selectsAll(policy) ? 'all' : 'chosen',
    vms: spec?.vms ?? [],
    labels: pairsText(Object.entries(spec?.selector ?? {})),
    repository: spec?.repository ?? '',
    replica: spec?.replicate_to ?? '',
    excludeDisks: listText(spec?.exclude_disks),
    at: spec?.schedule.at ?? '02:00',
    every: interval(spec?.schedule.every),
    days: spec?.schedule.days ?? [],
    timeZone: spec?.schedule.time_zone ?? Intl.DateTimeFormat().resolvedOptions().timeZone,
    last: keep('last'),
    hourly: keep('hourly'),
    daily: keep('daily', '7'),
    weekly: keep('weekly', '4'),
    monthly: keep('monthly'),
    yearly: keep('yearly'),
    bandwidth: spec?.bandwidth ? bytesFlag(spec.bandwidth) : '',
    quota: spec?.quota ? bytesFlag(spec.quota) : '',
    scrub: spec?.scrub ?? true,
    bootTest: spec?.boot_test ?? true,
    bootTimeout: interval(spec?.boot_timeout),
  }
}

export function policySpec(form: PolicyForm): Spec<'backup-policy'> {
  const count = (rule: (typeof RULES)[number]): [string, number] => {
    if (!/^\d{0,9}$/.test(form[rule].trim()))
      throw validationError(`spec.keep.${rule}`, 'enter a whole number')
    return [rule, Number(form[rule])]
  }
  return {
    ...selection(form),
    repository: form.repository,
    replicate_to: form.replica || undefined,
    exclude_disks: splitList(form.excludeDisks),
    schedule: {
      at: form.at,
      every: quantityField('spec.schedule.every', form.every, 'duration'),
      days: form.days,
      time_zone: form.timeZone.trim(),
    },
    keep: Object.fromEntries(RULES.map(count)),
    bandwidth: quantityField('spec.bandwidth', form.bandwidth, 'bandwidth'),
    quota: quantityField('spec.quota', form.quota, 'storage'),
    scrub: form.scrub,
    boot_test: form.bootTest,
    boot_timeout: quantityField('spec.boot_timeout', form.bootTimeout, 'duration'),
  }
}

/** Also removes what the form has cleared. */
export function policyPatch(form: PolicyForm, old: BackupPolicy): SpecPatch<'backup-policy'> {
  const spec = policySpec(form)
  return { ...resetUndefined(spec), selector: replaceEntries(old.spec.selector, spec.selector) }
}

export function policyCommand(form: PolicyForm): string {
  return commandLine(
    ['backup', 'policy', 'create', form.name || 'NAME'],
    [
      ...(form.scope === 'all'
        ? []
        : [...repeated('vm', form.vms.join()), ...repeated('selector', form.labels)]),
      ['repository', form.repository],
      ['replicate-to', form.replica],
      ['at', form.at],
      ['every', form.every],
      ['days', form.days.join(',')],
      ['time-zone', form.timeZone !== 'UTC' && form.timeZone],
      ...RULES.map((rule): [string, string] => [`keep-${rule}`, form[rule]]),
      ...repeated('exclude-disk', form.excludeDisks),
      ['bandwidth', form.bandwidth],
      ['quota', form.quota],
      ['scrub', !form.scrub && 'false'],
      ['boot-test', !form.bootTest && 'false'],
      ['boot-timeout', form.bootTimeout],
    ],
  )
}

export function scheduleText({ spec: { schedule } }: BackupPolicy): string {
  const time = schedule.every
    ? `every ${interval(schedule.every)} from ${schedule.at}`
    : `at ${schedule.at}`
  return `${schedule.days.length > 0 ? schedule.days.join(', ') : 'daily'} ${time} ${schedule.time_zone}`.replace(
    'daily every',
    'every',
  )
}

export function retentionText({ spec: { keep } }: BackupPolicy): string {
  return (
    RULES.filter((rule) => keep[rule] > 0)
      .map((rule) => `${keep[rule]} ${rule}`)
      .join(', ') || 'all backups'
  )
}

export function planForm(plan?: DrPlan): PlanForm {
  const spec = plan?.spec
  const steps = [...Map.groupBy(spec?.vms ?? [], (vm) => vm.order)].sort(([a], [b]) => a - b)
  return {
    name: plan?.meta.name ?? '',
    repository: spec?.repository ?? '',
    steps: plan ? steps.map(([, vms]) => ({ vms: vms.map((vm) => vm.name) })) : [{ vms: [] }],
    networks: spec?.networks ?? [],
    pool: spec?.pool ?? '',
    rpoTarget: interval(spec?.rpo_target),
    bootTimeout: interval(spec?.boot_timeout),
    instant: spec?.instant ?? false,
    keepIdentity: spec?.keep_identity ?? undefined,
  }
}

const startSteps = (form: PlanForm): string[][] =>
  form.steps.map((step) => step.vms).filter((names) => names.length > 0)

export function planSpec(form: PlanForm): Spec<'dr-plan'> {
  return {
    repository: form.repository,
    vms: startSteps(form).flatMap((names, step) =>
      names.map((name) => ({ name, order: step + 1 })),
    ),
    networks: form.networks,
    pool: form.pool || undefined,
    instant: form.instant,
    keep_identity: form.keepIdentity,
    rpo_target: quantityField('spec.rpo_target', form.rpoTarget, 'duration'),
    boot_timeout: quantityField('spec.boot_timeout', form.bootTimeout, 'duration'),
  }
}

export function planCommand(form: PlanForm): string {
  return commandLine(
    ['dr', 'create', form.name || 'NAME'],
    [
      ['repository', form.repository],
      ...startSteps(form).map((names): [string, string] => ['vm', names.join(',')]),
      ...mappingOptions(form.networks),
      ['pool', form.pool],
      ['rpo-target', form.rpoTarget],
      ['boot-timeout', form.bootTimeout],
      ['instant', form.instant],
      ['keep-identity', form.keepIdentity === false ? 'false' : ''],
    ],
  )
}
