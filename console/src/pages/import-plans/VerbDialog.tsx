// Asks for a test, a cutover or a rollback of some of a plan's VMs.
import { useRef } from 'react'
import { startVerb } from '../../api/objects'
import type { BulkImport, ImportedVm } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { validationError } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { count, dateTime, words } from '../../components/format'
import { eligibleVms, scheduledTime, VERBS, type Verb } from './verbs'

const EFFECTS: Record<Verb, string> = {
  test: 'This boots the copies on temporary overlays, with their NICs disconnected. The sources keep running.',
  cutover:
    'This shuts the sources down, copies their last changes and starts the copies. The sources are not deleted.',
  rollback:
    'This stops the copies and starts their sources. Data that was written to a copy does not reach its source.',
}

const isoTime = (local: string): string | undefined =>
  local ? new Date(local).toISOString() : undefined

/** A time that is only partly entered reads as empty, which would mean "now". */
function requireCompleteTimes(container: HTMLElement | null): void {
  for (const input of container?.querySelectorAll('input') ?? [])
    if (input.validity.badInput) throw validationError(input.name, 'enter both a date and a time')
}

/** A cutover would replace a schedule, and a rollback discards what a copy has written. */
const isPreselected = (verb: Verb, vm: ImportedVm): boolean =>
  verb === 'test' || (verb === 'cutover' && !scheduledTime(vm))

function describe(vm: Pick<ImportedVm, 'state' | 'requests'>): string {
  const time = scheduledTime(vm)
  return time ? `scheduled for ${dateTime(time)}` : words(vm.state)
}

interface Props {
  plan: BulkImport
  verb: Verb
  /** The VM that is checked at first. */
  only?: string
  onClose: () => void
}

export function VerbDialog({ plan, verb, only, onClose }: Props) {
  const eligible = eligibleVms(plan, verb)
  const names = eligible.map((vm) => vm.name)
  const times = useRef<HTMLDivElement>(null)
  const { values, set, bind } = useForm({
    vms: only ? [only] : eligible.filter((vm) => isPreselected(verb, vm)).map((vm) => vm.name),
    at: '',
    deadline: '',
    keepStopped: false,
    force: false,
  })
  const vms = names.filter((name) => values.vms.includes(name))
  const label = VERBS.find((entry) => entry.verb === verb)?.label ?? verb
  const submit = () => {
    if (verb === 'test') return startVerb('bulk-import', plan, verb, { vms })
    if (verb === 'rollback')
      return startVerb('bulk-import', plan, verb, { vms, force: values.force })
    requireCompleteTimes(times.current)
    return startVerb('bulk-import', plan, verb, {
      vms,
      start_at: isoTime(values.at),
      deadline_at: isoTime(values.deadline),
      keep_stopped: values.keepStopped,
    })
  }
  const command = commandLine(
    ['import-plan', verb, plan.meta.name],
    [
      ['vm', vms.join(',')],
      ['at', values.at.replace('T', ' ')],
      ['deadline', values.deadline.replace('T', ' ')],
      ['keep-stopped', values.keepStopped],
      ['force', values.force],
    ],
  )
  return (
    <FormDialog
      title={`${label} ${count(vms.length, 'VM')}?`}
      submit={label}
      danger={verb !== 'test'}
      disabled={vms.length === 0}
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p>{EFFECTS[verb]}</p>
          <fieldset className="grid max-h-48 gap-1.5 overflow-y-auto">
            <legend className="mb-1 font-medium">VMs</legend>
            {eligible.map(({ name, ...vm }) => (
              <Checkbox
                key={name}
                label={`${name} (${describe(vm)})`}
                checked={vms.includes(name)}
                onChange={(isOn) =>
                  set({ vms: isOn ? [...vms, name] : vms.filter((other) => other !== name) })
                }
              />
            ))}
          </fieldset>
          {verb === 'cutover' && (
            <>
              <div ref={times} className="grid gap-3 sm:grid-cols-2">
                <TextField
                  label="Begin at"
                  name="start_at"
                  type="datetime-local"
                  hint="Now if empty"
                  {...bind('at', problem, 'start_at')}
                />
                <TextField
                  label="Deadline"
                  name="deadline_at"
                  type="datetime-local"
                  hint="No source is shut down after it"
                  {...bind('deadline', problem, 'deadline_at')}
                />
              </div>
              <Checkbox
                label="Leave the copies stopped"
                checked={values.keepStopped}
                onChange={(keepStopped) => set({ keepStopped })}
              />
            </>
          )}
          {verb === 'rollback' && (
            <Checkbox
              label="Power the copies off without a shutdown"
              checked={values.force}
              onChange={(force) => set({ force })}
            />
          )}
          <CommandLine text={command} />
        </>
      )}
    </FormDialog>
  )
}
