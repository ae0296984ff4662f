// Renames an object.
import { useState } from 'react'
import { rename } from '../api/actions'
import type { ObjectRef } from '../api/types'
import { TextField } from './form/Field'
import { errorAt, FormDialog } from './form/FormDialog'

interface Props {
  target: ObjectRef
  hint?: string
  onClose: () => void
  onRenamed?: (name: string) => void
}

export function RenameDialog({ target, hint, onClose, onRenamed }: Props) {
  // A snapshot is renamed without its `VM.` prefix.
  const current = target.name.slice(target.name.indexOf('.') + 1)
  const [name, setName] = useState(current)
  const submit = async () => {
    await rename(target, name)
    onRenamed?.(name)
  }
  return (
    <FormDialog
      title={`Rename ${target.name}`}
      submit="Rename"
      disabled={!name || name === current}
      onClose={onClose}
      onSubmit={submit}
    >
      {(problem) => (
        <TextField
          label="New name"
          data-autofocus=""
          value={name}
          hint={hint}
          error={errorAt(problem, 'name')}
          onChange={(e) => setName(e.target.value)}
        />
      )}
    </FormDialog>
  )
}
