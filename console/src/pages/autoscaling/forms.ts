// Converts between the form of a scaling group, its spec, and the equivalent CLI line.
import type { Schemas, Spec } from '../../api/requestTypes'
import type { ScalingGroup } from '../../api/types'
import { commandLine } from '../../components/command'
import {
  numberField,
  quantityField,
  requiredNumberField,
  splitList,
} from '../../components/form/parse'
import { bytesFlag, durationFlag, interval } from '../../components/format'

export type Policy = ScalingGroup['spec']['policy']

export interface TargetRow {
  metric: string
  value: string
  query: string
}
export interface StepRow {
  metric: string
  above: string
  below: string
  change: string
  query: string
}
export interface ScheduleRow {
  days: string
  from: string
  until: string
  zone: string
  min: string
}

export type GroupForm = ReturnType<typeof groupForm>

const shown = (value: number | null | undefined): string => String(value ?? '')

export const isQuery = (metric: string): boolean => metric.endsWith('query')

function ruleRows(policy?: Policy): {
  targets: TargetRow[]
  steps: StepRow[]
  schedules: ScheduleRow[]
} {
  if (!policy)
    return { targets: [{ metric: 'cpu', value: '60', query: '' }], steps: [], schedules: [] }
  return {
    targets: policy.targets.map(({ metric, value, query }) => ({
      metric,
      value: shown(value),
      query: query ?? '',
    })),
    steps: policy.steps.map(({ metric, above, below, change, query }) => ({
      metric,
      above: shown(above),
      below: shown(below),
      change: shown(change),
      query: query ?? '',
    })),
    schedules: policy.schedules.map(({ days, from, until, time_zone, min }) => ({
      days: days.join(','),
      from,
      until,
      zone: time_zone ?? '',
      min: shown(min),
    })),
  }
}

export function groupForm(group?: ScalingGroup) {
  const spec = group?.spec
  const policy = spec?.policy
  const text = (value: string | null | undefined): string => value ?? ''
  return {
    name: text(group?.meta.name),
    template: text(spec?.template),
    version: shown(spec?.template_version),
    balancer: text(spec?.load_balancer),
    backend: text(spec?.backend),
    min: shown(policy?.min ?? 1),
    max: shown(policy?.max ?? 4),
    size: shown(policy?.size),
    warm: shown(spec?.warm),
    ...ruleRows(policy),
    predictive: policy?.predictive ?? 'off',
    season: interval(policy?.season),
    interval: durationFlag(policy?.interval),
    window: durationFlag(policy?.window),
    stabilization: durationFlag(policy?.stabilization),
    outCooldown: durationFlag(policy?.scale_out_cooldown),
    inCooldown: durationFlag(policy?.scale_in_cooldown),
    maxCpus: shown(policy?.vertical?.max_cpus),
    maxMemory: policy?.vertical?.max_memory ? bytesFlag(policy.vertical.max_memory) : '',
    utilization: shown(policy?.vertical?.utilization),
    spread: spec?.spread ?? 'node',
    check: spec?.health.check ?? 'auto',
    warmUp: durationFlag(spec?.health.warm_up),
    startupTimeout: durationFlag(spec?.health.startup_timeout),
    unhealthyTimeout: durationFlag(spec?.health.timeout),
    batch: shown(spec?.rollout.batch),
    pause: durationFlag(spec?.rollout.pause),
    maxFailures: shown(spec?.rollout.max_failures),
  }
}

export function groupSpec(form: GroupForm): Spec<'scaling-group'> {
  const number = (field: string, text: string) => numberField(`spec.${field}`, text)
  const time = (field: string, text: string) =>
    /^0s?$/.test(text.trim()) ? 0 : quantityField(`spec.${field}`, text, 'duration')
  const signal = ({ metric, query }: { metric: string; query: string }) => ({
    metric: metric as Schemas['ScalingMetric'],
    query: isQuery(metric) ? query : undefined,
  })
  const inStep = (text: string) => numberField('spec.policy.steps', text)
  const vertical = {
    max_cpus: number('policy.vertical.max_cpus', form.maxCpus),
    utilization: number('policy.vertical.utilization', form.utilization),
    max_memory: quantityField('spec.policy.vertical.max_memory', form.maxMemory, 'memory'),
  }
  return {
    template: form.template,
    template_version: number('template_version', form.version),
    warm: number('warm', form.warm),
    load_balancer: form.balancer || undefined,
    backend: (form.balancer && form.backend) || undefined,
    spread: form.spread,
    policy: {
      min: number('policy.min', form.min),
      max: requiredNumberField('spec.policy.max', form.max),
      size: number('policy.size', form.size),
      targets: form.targets.map((row) => ({
        ...signal(row),
        value: requiredNumberField('spec.policy.targets', row.value),
      })),
      steps: form.steps.map((row) => ({
        ...signal(row),
        above: inStep(row.above),
        below: inStep(row.below),
        change: requiredNumberField('spec.policy.steps', row.change),
      })),
      schedules: form.schedules.map(({ days, from, until, zone, min }) => ({
        days: splitList(days.toLowerCase()) as Schemas['ScalingDay'][],
        from,
        until,
        time_zone: zone.trim() || undefined,
        min: requiredNumberField('spec.policy.schedules', min),
      })),
      predictive: form.predictive,
      season: time('policy.season', form.season),
      vertical: form.maxCpus || form.maxMemory ? vertical : undefined,
      interval: time('policy.interval', form.interval),
      window: time('policy.window', form.window),
      stabilization: time('policy.stabilization', form.stabilization),
      scale_out_cooldown: time('policy.scale_out_cooldown', form.outCooldown),
      scale_in_cooldown: time('policy.scale_in_cooldown', form.inCooldown),
    },
    health: {
      check: form.check,
      warm_up: time('health.warm_up', form.warmUp),
      startup_timeout: time('health.startup_timeout', form.startupTimeout),
      timeout: time('health.timeout', form.unhealthyTimeout),
    },
    rollout: {
      batch: number('rollout.batch', form.batch),
      pause: time('rollout.pause', form.pause),
      max_failures: number('rollout.max_failures', form.maxFailures),
    },
  }
}

const metricFlag = (metric: string): string => metric.replace('_', '-')
const queryFlag = ({ metric, query }: { metric: string; query: string }): string =>
  isQuery(metric) ? `:${query}` : ''
const withUnit = (metric: string, value: string): string =>
  ['cpu', 'memory'].includes(metric) && !value.endsWith('%') ? `${value}%` : value

/** The rules as the CLI writes them, each with its flag. */
function ruleFlags({ targets, steps, schedules }: ReturnType<typeof ruleRows>): [string, string][] {
  const bounds = ({ metric, above, below }: StepRow) =>
    `${above && `>${withUnit(metric, above)}`}${below && `<${withUnit(metric, below)}`}`
  return [
    ...targets.map((row): [string, string] => [
      'target',
      `${metricFlag(row.metric)}=${withUnit(row.metric, row.value)}${queryFlag(row)}`,
    ]),
    ...steps.map((row): [string, string] => [
      'step',
      `${metricFlag(row.metric)}${bounds(row)}:${row.change.replace(/^(?=\d)/, '+')}${queryFlag(row)}`,
    ]),
    ...schedules.map((row): [string, string] => [
      'schedule',
      [row.days.replaceAll(' ', ''), `${row.from}-${row.until}`, row.zone, `min=${row.min}`]
        .filter(Boolean)
        .join(' '),
    ]),
  ]
}

export function policyTexts(policy: Policy): string[] {
  const rules = ruleFlags(ruleRows(policy)).map(([, rule]) => rule)
  return rules.length > 0 ? rules : [`fixed size ${policy.size ?? policy.min}`]
}

export function groupCommand(form: GroupForm): string {
  return commandLine(
    ['scaling-group', 'create', form.name || 'NAME'],
    [
      ['template', form.template],
      ['template-version', form.version],
      ['min', form.min],
      ['max', form.max],
      ['size', form.size],
      ...ruleFlags(form),
      ['predictive', form.predictive !== 'off' && metricFlag(form.predictive)],
      ['season', form.season],
      ['warm', form.warm],
      ['lb', form.balancer],
      ['backend', form.backend],
      ['interval', form.interval],
      ['window', form.window],
      ['stabilization', form.stabilization],
      ['scale-out-cooldown', form.outCooldown],
      ['scale-in-cooldown', form.inCooldown],
      ['max-cpus', form.maxCpus],
      ['max-memory', form.maxMemory],
      ['utilization', form.utilization],
      ['spread', form.spread !== 'node' && form.spread],
      ['health-check', form.check !== 'auto' && form.check],
      ['warm-up', form.warmUp],
      ['startup-timeout', form.startupTimeout],
      ['unhealthy-timeout', form.unhealthyTimeout],
      ['rollout-batch', form.batch],
      ['rollout-pause', form.pause],
      ['max-failures', form.maxFailures],
    ],
  )
}

/** The last number of each line. A header is skipped, and any other line without a number is a gap. */
export function readValues(text: string): (number | null)[] {
  const values = text
    .trim()
    .split(/\r?\n/)
    .map((line) =>
      Number(
        line
          .split(/[,;\t]/)
          .at(-1)
          ?.replaceAll('"', '')
          .trim() || Number.NaN,
      ),
    )
  return values
    .slice(Number.isNaN(values[0]) ? 1 : 0)
    .map((value) => (Number.isFinite(value) ? value : null))
}
