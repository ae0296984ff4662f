// The form for a new or a changed performance profile.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import type { NumaPolicy, Profile } from '../../api/types'
import { Checkbox } from '../../components/form/Checkbox'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { NUMA_POLICIES } from '../../components/vm/options'

const NUMBERS = [
  { field: 'io_threads', label: 'I/O threads', hint: '0 to 16' },
  { field: 'net_queues', label: 'NIC queues', hint: '1 to 16, at most one per vCPU' },
  { field: 'cpu_weight', label: 'CPU weight', hint: '1 to 10000, relative to other guests' },
  { field: 'cpu_limit', label: 'CPU limit', hint: 'Percent of one host CPU; 0 for no limit' },
] as const

export const SWITCHES = [
  { field: 'io_uring', label: 'io_uring' },
  { field: 'direct_io', label: 'Direct I/O' },
  { field: 'vhost_net', label: 'vhost-net' },
  { field: 'pinned', label: 'Pinned CPUs' },
  { field: 'huge_pages', label: 'Huge pages' },
  { field: 'ksm', label: 'KSM' },
] as const

/** Edits a custom profile, or creates one from the options of a built-in profile. */
export function ProfileDialog({ profile, onClose }: { profile: Profile; onClose: () => void }) {
  const creating = profile.status.built_in
  const [name, setName] = useState('')
  const [spec, setSpec] = useState(profile.spec)
  const submit = async () => {
    await (creating ? createObject('profile', '', name, spec) : patchSpec('profile', profile, spec))
  }
  return (
    <FormDialog
      title={creating ? 'Create a performance profile' : `Edit profile ${profile.meta.name}`}
      submit={creating ? 'Create' : 'Save'}
      onSubmit={submit}
      onClose={onClose}
      disabled={creating && !name}
    >
      {(problem) => (
        <>
          {creating && (
            <TextField
              label="Name"
              data-autofocus=""
              value={name}
              error={errorAt(problem, 'meta.name')}
              onChange={(event) => setName(event.target.value)}
            />
          )}
          <div className="grid gap-3 sm:grid-cols-2">
            {NUMBERS.map(({ field, label, hint }) => (
              <TextField
                key={field}
                label={label}
                hint={hint}
                type="number"
                min={0}
                defaultValue={spec[field]}
                error={errorAt(problem, `spec.${field}`)}
                onChange={(event) => setSpec({ ...spec, [field]: Number(event.target.value) })}
              />
            ))}
            {SWITCHES.map(({ field, label }) => (
              <Checkbox
                key={field}
                label={label}
                checked={spec[field]}
                onChange={(checked) => setSpec({ ...spec, [field]: checked })}
              />
            ))}
          </div>
          <SelectField
            label="NUMA policy"
            value={spec.numa}
            options={NUMA_POLICIES}
            onChange={(event) => setSpec({ ...spec, numa: event.target.value as NumaPolicy })}
          />
          {!creating && (
            <p className="text-dim">
              A VM keeps its options until the profile is saved on its Hardware tab again.
            </p>
          )}
        </>
      )}
    </FormDialog>
  )
}
