// CPUs and memory of a VM, and the limits within which they change while it runs.
import type { Vm } from '../../../api/types'
import { TextField } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { validationError } from '../../../components/form/parse'
import { bytes, bytesFlag, count } from '../../../components/format'
import { DetailList } from '../../../components/Page'
import { readQuantity } from '../../../components/quantity'
import { supports } from '../../../components/vm/driver'
import { Section, type FormProps } from './Section'

interface SizeForm {
  cpus: string
  memory: string
  /** Empty for a VM without hot-plug. */
  maxCpus: string
  maxMemory: string
}

export function Size({ vm }: { vm: Vm }) {
  const { max_cpus, max_memory } = vm.spec
  const hotplug =
    max_cpus && max_memory
      ? `up to ${count(max_cpus, 'CPU')} and ${bytes(max_memory)}`
      : 'off: changes need a restart'
  return (
    <Section
      title="CPU and memory"
      vm={vm}
      initial={initialForm}
      read={read}
      fields={(props) => <Fields {...props} hasSlots={supports(vm, 'hotplug')} />}
    >
      <DetailList
        details={[
          ['CPUs', vm.spec.cpus],
          ['Memory', bytes(vm.spec.memory)],
          supports(vm, 'hotplug')
            ? ['Hot-plug', hotplug]
            : ['Changes', supports(vm, 'live_resize') ? 'apply while it runs' : 'need a restart'],
        ]}
      />
    </Section>
  )
}

const initialForm = ({ spec }: Vm): SizeForm => ({
  cpus: String(spec.cpus),
  memory: bytesFlag(spec.memory),
  maxCpus: spec.max_cpus ? String(spec.max_cpus) : '',
  maxMemory: spec.max_memory ? bytesFlag(spec.max_memory) : '',
})

function read(form: SizeForm) {
  const cpus = Number(form.cpus)
  if (!Number.isInteger(cpus) || cpus < 1)
    return validationError(
      'spec.cpus',
      `“${form.cpus}” is not a number of CPUs`,
      'write a whole number from 1 to 1024',
    )
  const memory = readQuantity(form.memory, 'memory')
  if (typeof memory === 'string') return validationError('spec.memory', memory)
  const spec: { cpus: number; memory: number; max_cpus?: number; max_memory?: number } = {
    cpus,
    memory,
  }
  if (form.maxCpus.trim()) {
    spec.max_cpus = Number(form.maxCpus)
    if (!Number.isInteger(spec.max_cpus) || spec.max_cpus < 1)
      return validationError('spec.max_cpus', `“${form.maxCpus}” is not a number of CPUs`)
  }
  if (form.maxMemory.trim()) {
    const maxMemory = readQuantity(form.maxMemory, 'memory')
    if (typeof maxMemory === 'string') return validationError('spec.max_memory', maxMemory)
    spec.max_memory = maxMemory
  }
  return { spec }
}

function Fields({ form, set, problem, hasSlots }: FormProps<SizeForm> & { hasSlots: boolean }) {
  return (
    <div className="grid gap-3 sm:grid-cols-2">
      <TextField
        label="CPUs"
        inputMode="numeric"
        value={form.cpus}
        error={errorAt(problem, 'spec.cpus')}
        onChange={(event) => set({ cpus: event.target.value })}
      />
      <TextField
        label="Memory"
        value={form.memory}
        error={errorAt(problem, 'spec.memory')}
        hint="Such as 512MiB or 4GiB"
        onChange={(event) => set({ memory: event.target.value })}
      />
      {hasSlots && (
        <>
          <TextField
            label="Hot-plug core limit"
            inputMode="numeric"
            value={form.maxCpus}
            error={errorAt(problem, 'spec.max_cpus')}
            hint="A new limit applies after a restart"
            onChange={(event) => set({ maxCpus: event.target.value })}
          />
          <TextField
            label="Hot-plug RAM limit"
            value={form.maxMemory}
            error={errorAt(problem, 'spec.max_memory')}
            hint="A running guest changes in steps of 128 MiB"
            onChange={(event) => set({ maxMemory: event.target.value })}
          />
        </>
      )}
    </div>
  )
}
