// The form for a custom role.
import { useState } from 'react'
import { createObject } from '../../api/objects'
import { TextArea, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { splitList } from '../../components/form/parse'

export function CreateRole({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('')
  const [description, setDescription] = useState('')
  const [text, setText] = useState('')
  const permissions = splitList(text)
  return (
    <FormDialog
      title="Create a role"
      submit="Create"
      onSubmit={() => createObject('role', '', name, { description, permissions })}
      onClose={onClose}
      disabled={!name || permissions.length === 0}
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
          <TextField
            label="Description (optional)"
            value={description}
            error={errorAt(problem, 'spec.description')}
            onChange={(event) => setDescription(event.target.value)}
          />
          <TextArea
            label="Permissions"
            value={text}
            placeholder={'vm:start\nvm:stop\n*:read'}
            hint="KIND:VERB, KIND:* or *:VERB, one per line"
            error={problem?.field?.startsWith('spec.permissions') ? problem.message : undefined}
            onChange={(event) => setText(event.target.value)}
          />
        </>
      )}
    </FormDialog>
  )
}
