// The form that changes the user's own password.
import { useState } from 'react'
import { changePassword } from '../../api/actions'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { notify } from '../../components/notices'

export function ChangePassword({ onClose }: { onClose: () => void }) {
  const [present, setPresent] = useState('')
  const [next, setNext] = useState('')
  const submit = async () => {
    await changePassword(present, next)
    notify({ tone: 'ok', title: 'Password changed', text: 'Your other sessions have ended.' })
  }
  return (
    <FormDialog
      title="Change password"
      submit="Change"
      onSubmit={submit}
      onClose={onClose}
      disabled={!present || !next}
    >
      {(problem) => (
        <>
          <TextField
            label="Current password"
            type="password"
            autoComplete="current-password"
            data-autofocus=""
            value={present}
            error={errorAt(problem, 'password')}
            onChange={(event) => setPresent(event.target.value)}
          />
          <TextField
            label="New password"
            type="password"
            autoComplete="new-password"
            hint="At least 12 characters"
            value={next}
            error={errorAt(problem, 'new_password')}
            onChange={(event) => setNext(event.target.value)}
          />
        </>
      )}
    </FormDialog>
  )
}
