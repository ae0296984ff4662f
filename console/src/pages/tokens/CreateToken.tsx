// The form for a new token, and its secret, shown once.
import { useState } from 'react'
import { createToken } from '../../api/actions'
import { useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { SecretDialog } from '../../components/SecretDialog'

const DAYS = [
  ['', 'never'],
  ['1', 'in a day'],
  ['30', 'in 30 days'],
  ['365', 'in a year'],
] as const

export function CreateToken({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('')
  const [description, setDescription] = useState('')
  const [days, setDays] = useState('30')
  const [role, setRole] = useState('')
  const roles = useOptions('role')
  const [secret, setSecret] = useState<string>()
  const submit = async () => {
    const expires = days
      ? new Date(Date.now() + Number(days) * 86_400_000).toISOString()
      : undefined
    setSecret((await createToken(name, description, expires, role || undefined)).secret)
  }
  if (secret) return <SecretDialog title="New API token" secret={secret} onClose={onClose} />
  return (
    <FormDialog
      title="Create a token"
      submit="Create"
      onSubmit={submit}
      onClose={onClose}
      stays
      disabled={!name}
    >
      {(problem) => (
        <>
          <TextField
            label="Name"
            data-autofocus=""
            value={name}
            placeholder="ci"
            error={errorAt(problem, 'meta.name')}
            onChange={(e) => setName(e.target.value)}
          />
          <TextField
            label="Description (optional)"
            value={description}
            onChange={(e) => setDescription(e.target.value)}
          />
          <SelectField
            label="Permissions"
            value={role}
            status={roles.status}
            onChange={(e) => setRole(e.target.value)}
            options={[
              { value: '', label: 'All of your permissions' },
              ...roles.items.map(({ meta: { name } }) => ({
                value: name,
                label: `Limited to role ${name}`,
              })),
            ]}
          />
          <SelectField
            label="Expires"
            value={days}
            onChange={(e) => setDays(e.target.value)}
            options={DAYS.map(([value, label]) => ({ value, label }))}
          />
        </>
      )}
    </FormDialog>
  )
}
