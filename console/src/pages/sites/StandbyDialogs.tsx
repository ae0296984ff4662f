// What a site can do with a replication whose VMs run at the other one.
import { useState } from 'react'
import { resetUndefined } from '../../api/mergePatch'
import { patchSpec, startVerb } from '../../api/objects'
import { projectOf } from '../../api/refs'
import type { DrPlan, Replication } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { choices, useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { NetworkMapping } from '../../components/form/NetworkMapping'
import { quantityField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { interval } from '../../components/format'
import { discardWrites } from './requests'

interface PlanProps {
  plan: DrPlan
  onClose: () => void
}

export function TestDialog({ plan, onClose }: PlanProps) {
  const { values, bind } = useForm({ keep: '' })
  const keep = values.keep.trim()
  const submit = () => {
    const body = keep ? { keep: quantityField('keep', keep, 'duration') } : {}
    return startVerb('dr-plan', plan, 'test', body)
  }
  return (
    <FormDialog
      title={`Test ${plan.meta.name}`}
      submit="Start the test"
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p>
            This boots copies of the standby VMs on isolated networks, measures the RTO, and deletes
            the copies. Replication continues.
          </p>
          <TextField
            label="Keep the copies for"
            placeholder="2h, to log in to them"
            {...bind('keep', problem, 'keep')}
          />
          <CommandLine text={commandLine(['dr', 'test', plan.meta.name], [['keep', keep]])} />
        </>
      )}
    </FormDialog>
  )
}

export function DiscardDialog({
  replication,
  onClose,
}: {
  replication: Replication
  onClose: () => void
}) {
  const { name } = replication.meta
  const { values, bind } = useForm({ confirmation: '' })
  return (
    <FormDialog
      title={`Discard the unsent writes of ${name}?`}
      submit="Discard"
      danger
      disabled={values.confirmation.trim() !== name}
      onSubmit={() => discardWrites(replication)}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            The data of site {replication.spec.site} will overwrite the disks here. To keep what
            they hold, clone the VMs first.
          </p>
          <TextField label={`Type “${name}” to confirm`} {...bind('confirmation')} />
          <CommandLine text={`novacron replication discard ${name}`} />
        </>
      )}
    </FormDialog>
  )
}

/** Edits the settings that the replication's DR plan has at this site. */
export function StandbyDialog({ plan, onClose }: PlanProps) {
  // Saving fails if another client changes the plan while the form is open.
  const [old] = useState(plan)
  const pools = useOptions('pool')
  const { values, set, bind } = useForm({
    pool: old.spec.pool ?? '',
    networks: old.spec.networks,
    bootTimeout: interval(old.spec.boot_timeout),
  })

  const submit = () => {
    const spec = {
      pool: values.pool || undefined,
      networks: values.networks,
      boot_timeout: quantityField('spec.boot_timeout', values.bootTimeout, 'duration'),
    }
    return patchSpec('dr-plan', old, resetUndefined(spec))
  }
  return (
    <FormDialog
      title={`Edit the standby of ${old.meta.name}`}
      submit="Save"
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <div className="grid grid-cols-2 gap-3">
            <SelectField
              label="Pool of new disks"
              status={pools.status}
              options={choices(pools.names, "The site's")}
              {...bind('pool', problem, 'spec.pool')}
            />
            <TextField
              label="Boot timeout"
              placeholder="5m"
              {...bind('bootTimeout', problem, 'spec.boot_timeout')}
            />
          </div>
          <NetworkMapping
            project={projectOf(old)}
            mappings={values.networks}
            onChange={(networks) => set({ networks })}
            error={errorAt(problem, 'spec.networks')}
          />
        </>
      )}
    </FormDialog>
  )
}
