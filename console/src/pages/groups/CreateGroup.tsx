// The form for a new placement group.
import { useState } from 'react'
import { createObject } from '../../api/objects'
import type { GroupSpec } from '../../api/types'
import { Checkbox } from '../../components/form/Checkbox'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'

const POLICIES: Choice<GroupSpec['policy']>[] = [
  { value: 'anti_affinity', label: 'Anti-affinity: keep VMs apart' },
  { value: 'affinity', label: 'Affinity: keep VMs together' },
]
const FAILURE_DOMAINS = [
  { value: 'node', label: 'Node' },
  { value: 'zone', label: 'Zone' },
]

export function CreateGroup({ project, onClose }: { project: string; onClose: () => void }) {
  const [name, setName] = useState('')
  const { values: spec, set } = useForm<Required<GroupSpec>>({
    policy: 'anti_affinity',
    over: 'node',
    preferred: false,
  })
  return (
    <FormDialog
      title="Create a placement group"
      submit="Create"
      onSubmit={() => createObject('group', project, name, spec)}
      onClose={onClose}
      disabled={!name}
    >
      {(problem) => (
        <>
          <TextField
            label="Name"
            data-autofocus=""
            value={name}
            error={errorAt(problem, 'meta.name')}
            onChange={(event) => setName(event.target.value)}
          />
          <SelectField
            label="Policy"
            value={spec.policy}
            options={POLICIES}
            onChange={(event) => set({ policy: event.target.value as GroupSpec['policy'] })}
          />
          <SelectField
            label="Failure domain"
            value={spec.over}
            options={FAILURE_DOMAINS}
            onChange={(event) => set({ over: event.target.value as GroupSpec['over'] })}
          />
          <Checkbox
            label="Soft rule: place a VM even if it violates the policy"
            checked={spec.preferred}
            onChange={(checked) => set({ preferred: checked })}
          />
        </>
      )}
    </FormDialog>
  )
}
