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
import { quantityField, timestamp, wholeNumberField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { interval } from '../../components/format'
import { discardWrites } from './requests'

interface PlanProps {
  plan: DrPlan
  onClose: () => void
}

/** The field with which a test or a failover asks for a kept point. */
export const EARLIER_POINT = {
  label: 'Use kept points from before',
  type: 'datetime-local',
  hint: 'The newest data if empty',
} as const

export function TestDialog({ plan, onClose }: PlanProps) {
  const { values, bind } = useForm({ keep: '', before: '' })
  const keep = values.keep.trim()
  const before = timestamp(values.before)
  const submit = () => {
    const body = { keep: quantityField('keep', keep, 'duration'), before: before || undefined }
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
          <TextField {...EARLIER_POINT} {...bind('before', problem, 'before')} />
          <CommandLine
            text={commandLine(
              ['dr', 'test', plan.meta.name],
              [
                ['keep', keep],
                ['at', before],
              ],
            )}
          />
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

export function KeptPointsDialog({
  replication,
  onClose,
}: {
  replication: Replication
  onClose: () => void
}) {
  // Saving fails if another client changes the replication while the form is open.
  const [old] = useState(replication)
  const { values, bind } = useForm({
    hourly: String(old.spec.keep_hourly ?? ''),
    daily: String(old.spec.keep_daily ?? ''),
  })

  const submit = () => {
    const spec = {
      keep_hourly: wholeNumberField('spec.keep_hourly', values.hourly),
      keep_daily: wholeNumberField('spec.keep_daily', values.daily),
    }
    return patchSpec('replication', old, resetUndefined(spec))
  }
  const command = commandLine(
    ['replication', 'set', old.meta.name],
    [
      ['keep-hourly', values.hourly],
      ['keep-daily', values.daily],
    ],
  )
  return (
    <FormDialog
      title={`Keep earlier points of ${old.meta.name}`}
      submit="Save"
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p>
            Ransomware reaches a standby within seconds. This site can keep earlier recovery points
            as snapshots, which site {old.spec.site} cannot remove.
          </p>
          <div className="grid grid-cols-2 gap-3">
            <TextField
              label="Hourly points"
              placeholder="None"
              {...bind('hourly', problem, 'spec.keep_hourly')}
            />
            <TextField
              label="Daily points"
              placeholder="None"
              {...bind('daily', problem, 'spec.keep_daily')}
            />
          </div>
          <CommandLine text={command} />
        </>
      )}
    </FormDialog>
  )
}
