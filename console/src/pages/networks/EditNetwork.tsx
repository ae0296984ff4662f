// The form that changes a managed network.
import { useState } from 'react'
import { resetUndefined } from '../../api/mergePatch'
import { patchSpec } from '../../api/objects'
import type { Network } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { ManagedFields, managedFlags, managedForm, managedSpec } from './ManagedFields'
import { flags } from './syntax'

export function EditNetwork({ network, onClose }: { network: Network; onClose: () => void }) {
  const { meta, spec } = network
  const [subnet, setSubnet] = useState(spec.subnet ?? '')
  const { values: form, set } = useForm(managedForm(spec))
  const submit = () =>
    patchSpec('network', network, { subnet, ...resetUndefined(managedSpec(form)) })
  return (
    <FormDialog
      title={`Edit network ${meta.name}`}
      submit="Save"
      onSubmit={submit}
      onClose={onClose}
      disabled={!subnet}
    >
      {(problem) => (
        <>
          <TextField
            label="IPv4 subnet"
            data-autofocus=""
            value={subnet}
            hint="It can grow, and keeps its start"
            error={errorAt(problem, 'spec.subnet')}
            onChange={(event) => setSubnet(event.target.value.trim())}
          />
          <ManagedFields form={form} set={set} problem={problem} />
          <p className="text-dim">
            Running guests learn of a new subnet and DNS settings within 30 minutes. They may keep
            their MTU until they restart.
          </p>
          <CommandLine
            text={`novacron network set ${meta.name}${subnet === spec.subnet ? '' : flags('--subnet', subnet)}${managedFlags(form, managedForm(spec))}`}
          />
        </>
      )}
    </FormDialog>
  )
}
