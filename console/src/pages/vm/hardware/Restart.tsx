// A VM's restart policy and high availability setting.
import type { Ha, RestartPolicy, Vm } from '../../../api/types'
import { SelectField, TextField } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { validationError } from '../../../components/form/parse'
import { DetailList } from '../../../components/Page'
import { supports } from '../../../components/vm/driver'
import { HA_OPTIONS, HA_PORTS_HINT, RESTART_POLICIES } from '../../../components/vm/options'
import { Section, type FormProps } from './Section'

interface RestartForm {
  restart: RestartPolicy
  ha: Ha
  order: string
  /** Whether the VM has forwarded ports. */
  ports: boolean
}

export function Restart({ vm }: { vm: Vm }) {
  const { restart, ha, restart_order: order } = vm.spec
  const details: [string, React.ReactNode][] = [
    ['Restart policy', RESTART_POLICIES.find((item) => item.value === restart)?.label ?? restart],
  ]
  const canFailOver = supports(vm, 'failover')
  if (canFailOver)
    details.push(['High availability', HA_OPTIONS.find((item) => item.value === ha)?.label ?? ha])
  if (ha === 'restart') details.push(['Restart order', order])
  return (
    <Section
      title="Restart"
      vm={vm}
      initial={initialForm}
      read={read}
      fields={(props) => <Fields {...props} canFailOver={canFailOver} />}
    >
      <DetailList details={details} />
    </Section>
  )
}

function initialForm({ spec }: Vm): RestartForm {
  const ports = (spec.nics ?? []).some((nic) => nic.ports.length > 0)
  return { restart: spec.restart, ha: spec.ha, order: String(spec.restart_order), ports }
}

function read({ restart, ha, order }: RestartForm) {
  const number = Number(order)
  if (!order.trim() || !Number.isInteger(number))
    return validationError(
      'spec.restart_order',
      `“${order}” is not a whole number`,
      'the lowest is started first',
    )
  return { spec: { restart, ha, restart_order: number } }
}

function Fields({
  form,
  set,
  problem,
  canFailOver,
}: FormProps<RestartForm> & { canFailOver: boolean }) {
  return (
    <div className="grid gap-3 sm:grid-cols-2">
      <SelectField
        label="Restart policy"
        value={form.restart}
        options={RESTART_POLICIES}
        error={errorAt(problem, 'spec.restart')}
        onChange={(event) => set({ restart: event.target.value as RestartPolicy })}
      />
      {canFailOver && (
        <SelectField
          label="High availability"
          value={form.ha}
          options={HA_OPTIONS}
          error={errorAt(problem, 'spec.ha')}
          hint={form.ha === 'restart' && form.ports ? HA_PORTS_HINT : undefined}
          onChange={(event) => set({ ha: event.target.value as Ha })}
        />
      )}
      {form.ha === 'restart' && (
        <TextField
          label="Restart order"
          inputMode="numeric"
          value={form.order}
          error={errorAt(problem, 'spec.restart_order')}
          hint="The lowest is started first"
          onChange={(event) => set({ order: event.target.value })}
        />
      )}
    </div>
  )
}
