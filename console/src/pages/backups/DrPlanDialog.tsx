// The form that creates or edits a DR plan.
import { useState } from 'react'
import { resetUndefined } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import type { DrPlan } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { choices, useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { NetworkMapping } from '../../components/form/NetworkMapping'
import { PickList } from '../../components/form/PickList'
import { RowsField } from '../../components/form/RowsField'
import { useForm } from '../../components/form/useForm'
import { NoRepository } from './CreateBackup'
import { planCommand, planForm, planSpec } from './forms'

export function PlanDialog({
  project,
  plan,
  onClose,
}: {
  project: string
  plan?: DrPlan
  onClose: () => void
}) {
  // Saving fails if another client changes the plan while the form is open.
  const [old] = useState(plan)
  const repositories = useOptions('repository')
  const pools = useOptions('pool')
  const { values, set, bind } = useForm(planForm(old))
  const form = { ...values, repository: values.repository || (repositories.names[0] ?? '') }
  const localVms = useOptions('vm', project)
  const allBackups = useOptions('backup', project)
  const backups = allBackups.items.filter(({ spec }) => spec.repository === form.repository)
  // At the recovery site a VM exists only as backups.
  const known = new Set([...localVms.names, ...backups.map(({ spec }) => spec.vm)])
  const unused = [...known]
    .filter((name) => !form.steps.some(({ vms }) => vms.includes(name)))
    .sort()
  const submit = () =>
    old
      ? patchSpec('dr-plan', old, resetUndefined(planSpec(form)))
      : createObject('dr-plan', project, form.name, planSpec(form))
  return (
    <FormDialog
      title={old ? `Edit DR plan ${form.name}` : 'Create a DR plan'}
      submit={old ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!form.name || !form.repository}
    >
      {(problem) =>
        repositories.status.empty ? (
          <NoRepository project={project} />
        ) : (
          <>
            {!old && (
              <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
            )}
            <SelectField
              label="Repository"
              status={repositories.status}
              options={choices(repositories.names)}
              {...bind('repository', problem, 'spec.repository')}
              value={form.repository}
            />
            <RowsField
              label="Start order"
              noun="step"
              hint="The VMs of one step start together"
              rows={form.steps}
              blank={{ vms: [] }}
              onChange={(steps) => set({ steps })}
              columns="*:col-span-full"
              error={errorAt(problem, 'spec.vms')}
            >
              {(step, setStep, index) => (
                <PickList
                  label={`VMs of step ${index + 1}`}
                  names={unused}
                  status={{
                    loading: localVms.status.loading || allBackups.status.loading,
                    error: localVms.status.error ?? allBackups.status.error,
                  }}
                  picked={step.vms}
                  onChange={(picked) => setStep({ vms: picked })}
                />
              )}
            </RowsField>
            <NetworkMapping
              project={project}
              mappings={form.networks}
              onChange={(networks) => set({ networks })}
              error={errorAt(problem, 'spec.networks')}
            />
            <div className="grid grid-cols-3 gap-3">
              <SelectField
                label="Pool"
                status={pools.status}
                options={choices(pools.names, 'Original')}
                {...bind('pool', problem, 'spec.pool')}
              />
              <TextField
                label="RPO target"
                placeholder="None"
                {...bind('rpoTarget', problem, 'spec.rpo_target')}
              />
              <TextField
                label="Boot timeout"
                placeholder="5m"
                {...bind('bootTimeout', problem, 'spec.boot_timeout')}
              />
            </div>
            <Checkbox
              label="Instant: boot from the repository while the disks fill in"
              checked={form.instant}
              onChange={(instant) => set({ instant })}
            />
            <Checkbox
              label="Keep MAC addresses and SMBIOS UUIDs (from cluster version 6)"
              checked={form.keepIdentity ?? !plan}
              onChange={(keepIdentity) => set({ keepIdentity })}
            />
            {!old && <CommandLine text={planCommand(form)} stacked />}
          </>
        )
      }
    </FormDialog>
  )
}
