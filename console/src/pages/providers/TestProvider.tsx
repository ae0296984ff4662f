// Tries each step of a sign-in at a provider, and shows what was found.
import { useState } from 'react'
import { testProvider } from '../../api/actions'
import type { Schemas } from '../../api/requestTypes'
import type { Provider } from '../../api/types'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'

export function TestProvider({ provider, onClose }: { provider: Provider; onClose: () => void }) {
  const { values, bind } = useForm({ user: '', password: '' })
  const [result, setResult] = useState<Schemas['ProviderTest']>()
  const submit = async () => {
    setResult(undefined)
    const body = { user: values.user || undefined, password: values.password || undefined }
    setResult(await testProvider(provider.meta.name, body))
  }
  return (
    <FormDialog
      title={`Test ${provider.meta.name}`}
      submit="Test"
      onSubmit={submit}
      onClose={onClose}
      stays
      wide
    >
      {(problem) => (
        <>
          {provider.spec.ldap && (
            <div className="grid gap-3 sm:grid-cols-2">
              <TextField
                label="User (optional)"
                data-autofocus=""
                hint="Shows their groups and roles"
                {...bind('user', problem, 'user')}
              />
              <TextField
                label="Password (optional)"
                type="password"
                autoComplete="off"
                {...bind('password', problem, 'password')}
              />
            </div>
          )}
          <ol className="divide-y divide-line" aria-label="Steps" aria-live="polite">
            {result?.steps.map((step, index) => (
              <li key={index} className="grid grid-cols-[4rem_5rem_1fr] gap-2 py-1.5">
                <span className={step.passed ? 'text-dim' : 'text-bad'}>
                  {step.passed ? 'Passed' : 'Failed'}
                </span>
                <span>{step.name}</span>
                <span className="wrap-anywhere">{step.message}</span>
              </li>
            ))}
          </ol>
        </>
      )}
    </FormDialog>
  )
}
