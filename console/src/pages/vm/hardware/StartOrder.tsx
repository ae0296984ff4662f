// When a VM starts at its host's boot, and whether it keeps its resources while stopped.
import type { Vm, VmPatch } from '../../../api/types'
import { Checkbox } from '../../../components/form/Checkbox'
import { TextField } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { quantityField, validationError } from '../../../components/form/parse'
import { interval } from '../../../components/format'
import { DetailList } from '../../../components/Page'
import { driverOf } from '../../../components/vm/driver'
import { Section, type FormProps } from './Section'

/** The server omits switches that are off. */
function initialForm({ spec }: { spec: Partial<Vm['spec']> }) {
  return {
    order: String(spec.restart_order ?? 0),
    delay: interval(spec.start_delay),
    waits: spec.wait_for_agent ?? false,
    reserves: spec.reserve_when_stopped ?? false,
  }
}
type Form = ReturnType<typeof initialForm>

export function StartOrder({ vm }: { vm: Vm }) {
  const { order, delay, waits, reserves } = initialForm(vm)
  const wait = [waits && 'its guest agent', delay].filter(Boolean).join(' and ')
  return (
    <Section
      title="Start order"
      vm={vm}
      initial={initialForm}
      read={read}
      fields={(props) => <Fields {...props} hasAgent={driverOf(vm) === 'qemu'} />}
    >
      <DetailList
        details={[
          ['Position', order],
          ['Later VMs wait for', wait || 'its start'],
          [
            'While stopped',
            reserves ? 'keeps its CPUs and memory' : 'follows the cluster’s setting',
          ],
        ]}
      />
    </Section>
  )
}

function read({ order, delay, waits, reserves }: Form): VmPatch {
  if (!/^-?\d+$/.test(order.trim()))
    throw validationError('spec.restart_order', `“${order}” is not a whole number`)
  return {
    spec: {
      restart_order: Number(order),
      start_delay: quantityField('spec.start_delay', delay, 'duration') ?? null,
      wait_for_agent: waits,
      reserve_when_stopped: reserves,
    },
  }
}

function Fields({ form, set, problem, hasAgent }: FormProps<Form> & { hasAgent: boolean }) {
  return (
    <div className="space-y-3">
      <div className="grid gap-3 sm:grid-cols-2">
        <TextField
          label="Position"
          inputMode="numeric"
          value={form.order}
          error={errorAt(problem, 'spec.restart_order')}
          hint="The lowest starts first and shuts down last"
          onChange={(event) => set({ order: event.target.value })}
        />
        <TextField
          label="Delay"
          placeholder="None"
          value={form.delay}
          error={errorAt(problem, 'spec.start_delay')}
          hint="Before later VMs start, such as 30s"
          onChange={(event) => set({ delay: event.target.value })}
        />
      </div>
      {hasAgent && (
        <Checkbox
          label="Later VMs wait until its guest agent answers"
          checked={form.waits}
          onChange={(waits) => set({ waits })}
        />
      )}
      <Checkbox
        label="Keep its CPUs and memory reserved while it is stopped"
        checked={form.reserves}
        onChange={(reserves) => set({ reserves })}
      />
    </div>
  )
}
