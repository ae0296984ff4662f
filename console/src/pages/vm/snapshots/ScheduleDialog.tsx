// The form for a VM's schedule of snapshots.
import { useState } from 'react'
import { patchObject } from '../../../api/objects'
import type { Vm } from '../../../api/types'
import { CommandLine } from '../../../components/Copy'
import { TextField } from '../../../components/form/Field'
import { errorAt, FormDialog } from '../../../components/form/FormDialog'
import { CADENCES, commandLine, fieldsOf, invalidField, scheduleOf, type Cadence } from './schedule'

const WHEN: Record<Cadence, string> = {
  hourly: 'every hour',
  daily: 'every day',
  weekly: 'every Monday',
  monthly: 'on the first of a month',
}

export function ScheduleDialog({ vm, onClose }: { vm: Vm; onClose: () => void }) {
  const [fields, setFields] = useState(() => fieldsOf(vm.spec.snapshots))
  const schedule = scheduleOf(fields)
  const invalid = invalidField(fields)
  const set = (name: keyof typeof fields, text: string) => setFields({ ...fields, [name]: text })
  return (
    <FormDialog
      title={`Snapshot schedule for ${vm.meta.name}`}
      submit="Save"
      disabled={invalid !== undefined}
      onSubmit={() => patchObject('vm', vm, { spec: { snapshots: schedule } })}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p className="text-dim">
            How many snapshots to keep for each interval. A new one replaces the oldest. Manual
            snapshots are never deleted.
          </p>
          <div className="grid grid-cols-2 gap-3">
            {CADENCES.map((cadence, index) => (
              <TextField
                key={cadence}
                label={`Keep ${cadence}`}
                inputMode="numeric"
                value={fields[cadence]}
                placeholder="none"
                hint={WHEN[cadence]}
                data-autofocus={index === 0 ? '' : undefined}
                error={
                  invalid === cadence
                    ? 'a number up to 1000'
                    : errorAt(problem, `spec.snapshots.${cadence}`)
                }
                onChange={(event) => set(cadence, event.target.value)}
              />
            ))}
          </div>
          <TextField
            label="At (UTC)"
            value={fields.at}
            placeholder="00:00"
            error={errorAt(problem, 'spec.snapshots.at')}
            hint="HH:MM. Hourly snapshots use only the minutes"
            onChange={(event) => set('at', event.target.value)}
          />
          <CommandLine text={commandLine(vm.meta.name, schedule)} stacked />
        </>
      )}
    </FormDialog>
  )
}
