// The state of the import wizard, and its conversion to a spec and to a command line.
import type { BulkImport, DiscoveredVm } from '../../../api/types'
import { commandLine } from '../../../components/command'
import {
  quantityField,
  requiredDurationField,
  requiredNumberField,
  wholeNumberField,
} from '../../../components/form/parse'
import { bytesFlag, interval } from '../../../components/format'

type Spec = BulkImport['spec']
export type SourceVm = DiscoveredVm['spec']['vm']

export interface PickedVm {
  /** The VM's name or ID on the hypervisor. */
  source: string
  name: string
  order: string
}

export interface Draft {
  name: string
  hypervisor: string
  vms: PickedVm[]
  /** One on each line, because names on vSphere may have spaces and commas. */
  patterns: string
  folders: string
  networks: { from?: string; to: string }[]
  pools: { from: string; to: string }[]
  pool: string
  node: string
  bus: NonNullable<Spec['disk_bus']> | ''
  model: NonNullable<Spec['nic_model']> | ''
  cold: boolean
  exportSnapshot: boolean
  convert: boolean
  verify: boolean
  forceShutdown: boolean
  maxConcurrent: string
  bandwidth: string
  syncInterval: string
  shutdownTimeout: string
  bootTimeout: string
}

export function toDraft(name: string, spec: Partial<Spec>): Draft {
  return {
    name,
    hypervisor: spec.hypervisor ?? '',
    vms: (spec.vms ?? []).map((vm) => ({ ...vm, name: vm.name ?? '', order: String(vm.order) })),
    patterns: (spec.patterns ?? []).join('\n'),
    folders: (spec.folders ?? []).join('\n'),
    networks: (spec.networks ?? []).map(({ from, to }) => ({ from: from ?? undefined, to })),
    pools: spec.pools ?? [],
    pool: spec.pool ?? '',
    node: spec.node ?? '',
    bus: spec.disk_bus ?? '',
    model: spec.nic_model ?? '',
    cold: spec.cold ?? false,
    exportSnapshot: spec.export_snapshot ?? false,
    convert: spec.convert ?? false,
    verify: spec.verify ?? false,
    forceShutdown: spec.force_shutdown ?? false,
    maxConcurrent: String(spec.max_concurrent ?? 2),
    bandwidth: spec.bandwidth ? bytesFlag(spec.bandwidth) : '',
    syncInterval: interval(spec.sync_interval ?? 3600),
    shutdownTimeout: interval(spec.shutdown_timeout ?? 300),
    bootTimeout: interval(spec.boot_timeout ?? 300),
  }
}

const lines = (text: string): string[] =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean)

export const selectsAnything = ({ vms, patterns, folders }: Draft): boolean =>
  vms.length + lines(patterns).length + lines(folders).length > 0

/** Empty fields are `null`, which also resets them in a merge patch. */
export function toSpec(draft: Draft) {
  return {
    hypervisor: draft.hypervisor,
    vms: draft.vms.map(({ source, name, order }, index) => ({
      source,
      name: name.trim() || undefined,
      order: wholeNumberField(`spec.vms[${index}].order`, order) ?? 0,
    })),
    patterns: lines(draft.patterns),
    folders: lines(draft.folders),
    networks: draft.networks,
    pools: draft.pools,
    pool: draft.pool || null,
    node: draft.node || null,
    disk_bus: draft.bus || null,
    nic_model: draft.model || null,
    cold: draft.cold,
    export_snapshot: draft.exportSnapshot,
    convert: draft.convert,
    verify: draft.verify,
    force_shutdown: draft.forceShutdown,
    max_concurrent: requiredNumberField('spec.max_concurrent', draft.maxConcurrent),
    bandwidth: quantityField('spec.bandwidth', draft.bandwidth, 'bandwidth') ?? null,
    sync_interval: requiredDurationField('spec.sync_interval', draft.syncInterval),
    shutdown_timeout: requiredDurationField('spec.shutdown_timeout', draft.shutdownTimeout),
    boot_timeout: requiredDurationField('spec.boot_timeout', draft.bootTimeout),
  }
}

export const isPicked = (vm: SourceVm, { source }: PickedVm): boolean =>
  source === vm.id || source === vm.name

/** The port groups and datastores to map. Only the server resolves patterns and folders. */
export function sourcesToMap(draft: Draft, inventory: SourceVm[]) {
  const isOpen = lines(draft.patterns).length + lines(draft.folders).length > 0
  const vms = inventory.filter((vm) => isOpen || draft.vms.some((picked) => isPicked(vm, picked)))
  const distinct = (names: (string | undefined)[]): string[] =>
    [...new Set(names.flatMap((name) => name || []))].sort()
  const disks = vms.flatMap((vm) => vm.disks)
  return {
    networks: distinct(vms.flatMap((vm) => vm.nics.map((nic) => nic.network))),
    datastores: distinct([
      ...disks.map(({ path }) => /^\[(.+?)\]/.exec(path)?.[1]),
      ...draft.pools.map(({ from }) => from),
    ]),
  }
}

export function createCommand(draft: Draft): string {
  const defaults = toDraft('', {})
  const each = (option: string, values: string[]) =>
    values.map((value): [string, string] => [option, value])
  const changed = (key: keyof Draft & `${string}${'Concurrent' | 'Interval' | 'Timeout'}`) =>
    draft[key] === defaults[key] ? '' : draft[key]
  const orderOf = ({ order }: PickedVm): number => Number(order) || 0
  const orders = [...new Set(draft.vms.map(orderOf))].sort((a, b) => a - b)
  const steps = orders.map((order) =>
    draft.vms
      .filter((vm) => orderOf(vm) === order)
      .map(({ source, name }) => (name ? `${source}=${name}` : source))
      .join(','),
  )
  const pairs = (mappings: Draft['networks']) =>
    mappings.map(({ from, to }) => (from ? `${from}=${to}` : to))
  return commandLine(
    ['import-plan', 'create', draft.name || 'NAME'],
    [
      ['from', draft.hypervisor],
      ...each('vm', steps),
      ...each('pattern', lines(draft.patterns)),
      ...each('folder', lines(draft.folders)),
      ...each('network', pairs(draft.networks)),
      ...each('pool', [...pairs(draft.pools), draft.pool]),
      ['node', draft.node],
      ['disk-bus', draft.bus],
      ['nic-model', draft.model],
      ['cold', draft.cold],
      ['export-snapshot', draft.exportSnapshot],
      ['convert', draft.convert],
      ['verify', draft.verify],
      ['force-shutdown', draft.forceShutdown],
      ['max-concurrent', changed('maxConcurrent')],
      ['bandwidth', draft.bandwidth],
      ['sync-interval', changed('syncInterval')],
      ['shutdown-timeout', changed('shutdownTimeout')],
      ['boot-timeout', changed('bootTimeout')],
    ],
  )
}
