// The form for a new organization.
import { useState } from 'react'
import { createObject } from '../../api/objects'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'

export function CreateOrganization({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('')
  const [description, setDescription] = useState('')
  return (
    <FormDialog
      title="Create an organization"
      submit="Create"
      onSubmit={() => createObject('organization', '', name, { description })}
      onClose={onClose}
      disabled={!name}
    >
      {(problem) => (
        <>
          <TextField
            label="Name"
            data-autofocus=""
            value={name}
            placeholder="acme"
            hint={`Its projects are named ${name || 'acme'}:NAME`}
            error={errorAt(problem, 'meta.name')}
            onChange={(event) => setName(event.target.value)}
          />
          <TextField
            label="Description (optional)"
            value={description}
            error={errorAt(problem, 'spec.description')}
            onChange={(event) => setDescription(event.target.value)}
          />
        </>
      )}
    </FormDialog>
  )
}
