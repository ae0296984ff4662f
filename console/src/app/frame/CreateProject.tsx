// The form for a new project.
import { useNavigate } from '@tanstack/react-router'
import { useState } from 'react'
import { createObject } from '../../api/objects'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'

export function CreateProject({ onClose }: { onClose: () => void }) {
  const navigate = useNavigate()
  const [name, setName] = useState('')
  const [description, setDescription] = useState('')
  const submit = async () => {
    await createObject('project', '', name, { description })
    await navigate({ to: '/p/$project', params: { project: name } })
  }
  return (
    <FormDialog
      title="Create a project"
      submit="Create"
      onSubmit={submit}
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
            hint="Use ORGANIZATION:NAME to create it in an organization"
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
