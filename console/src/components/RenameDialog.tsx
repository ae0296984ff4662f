// Renames an object, from a menu or from the button of a row.
import { TextCursorInput } from 'lucide-react'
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

export function RowRename({ target }: { target: ObjectRef }) {
  const [open, setOpen] = useState(false)
  const label = `Rename ${target.name}`
  return (
    <>
      <button
        type="button"
        className="btn btn-quiet btn-icon h-7 w-7 max-sm:hidden"
        aria-label={label}
        title={label}
        onClick={() => setOpen(true)}
      >
        <TextCursorInput size={14} aria-hidden="true" />
      </button>
      {open && <RenameDialog target={target} onClose={() => setOpen(false)} />}
    </>
  )
}
