// The form that creates or edits an identity provider.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import type { Schemas } from '../../api/requestTypes'
import type { Provider } from '../../api/types'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'

const KINDS: Choice<Schemas['ProviderKind']>[] = [
  { value: 'oidc', label: 'OpenID Connect' },
  { value: 'github', label: 'GitHub' },
]

export function ProviderForm({ provider, onClose }: { provider?: Provider; onClose: () => void }) {
  // Keep the revision that the form started from, so that concurrent changes are not overwritten.
  const [old] = useState(provider)
  const { values: form, bind } = useForm({
    name: old?.meta.name ?? '',
    kind: old?.spec.kind ?? 'oidc',
    issuer: '',
    organization: '',
    id: old?.spec.client.id ?? '',
    secret: '',
    claim: old?.spec.groups_claim ?? '',
    scopes: old?.spec.scopes.join(' ') ?? '',
  })
  const { name, kind, issuer, organization, id, secret, claim, scopes } = form
  const spec = {
    client: { id, secret: secret || undefined },
    groups_claim: claim || null,
    scopes: scopes.match(/\S+/g) ?? [],
  }
  const submit = () =>
    old
      ? patchSpec('provider', old, spec)
      : createObject('provider', '', name, {
          ...spec,
          kind,
          issuer,
          organization: organization || null,
        })
  return (
    <FormDialog
      title={old ? `Edit ${name}` : 'Create an identity provider'}
      submit={old ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!name || !id}
    >
      {(problem) => (
        <>
          {!old && (
            <>
              <div className="grid grid-cols-2 gap-3">
                <TextField
                  label="Name"
                  data-autofocus=""
                  placeholder="staff"
                  {...bind('name', problem, 'meta.name')}
                />
                <SelectField label="Kind" options={KINDS} {...bind('kind', problem, 'spec.kind')} />
              </div>
              <TextField
                label="Issuer"
                placeholder={kind === 'oidc' ? 'https://sso.example.org' : 'https://github.com'}
                {...bind('issuer', problem, 'spec.issuer')}
              />
              <TextField
                label="Organization (optional)"
                hint="Its users belong to it, and the sign-in page does not list it"
                {...bind('organization', problem, 'spec.organization')}
              />
            </>
          )}
          <div className="grid grid-cols-2 gap-3">
            <TextField
              label="Client ID"
              data-autofocus=""
              {...bind('id', problem, 'spec.client.id')}
            />
            <TextField
              label="Client secret"
              type="password"
              autoComplete="new-password"
              placeholder={old ? 'unchanged' : 'none'}
              {...bind('secret', problem, 'spec.client.secret')}
            />
          </div>
          {kind === 'oidc' && (
            <TextField
              label="Groups claim (optional)"
              placeholder="groups"
              {...bind('claim', problem, 'spec.groups_claim')}
            />
          )}
          <TextField
            label="Additional scopes (optional)"
            hint="Separated by spaces"
            {...bind('scopes', problem, 'spec.scopes')}
          />
        </>
      )}
    </FormDialog>
  )
}
