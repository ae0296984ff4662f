// The form that creates or edits an LDAP or Active Directory provider.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import type { Provider } from '../../api/types'
import { TextArea, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'

const DEFAULT_SYNC_INTERVAL = 60

export function DirectoryForm({ provider, onClose }: { provider?: Provider; onClose: () => void }) {
  // Keep the revision that the form started from, so that concurrent changes are not overwritten.
  const [old] = useState(provider)
  const before = old?.spec.ldap
  const { values, bind } = useForm({
    name: old?.meta.name ?? '',
    organization: '',
    urls: before?.urls.join(' ') ?? '',
    base: before?.base ?? '',
    user: before?.bind_user ?? '',
    password: '',
    ca: before?.ca ?? '',
    fingerprint: before?.fingerprint ?? '',
    attribute: before?.user_attribute ?? '',
    filter: before?.user_filter ?? '',
    groupBase: before?.group_base ?? '',
  })
  const ldap = {
    urls: values.urls.match(/[^\s,]+/g) ?? [],
    base: values.base,
    bind_user: values.user || null,
    bind_password: values.user ? values.password || undefined : null,
    ca: values.ca || null,
    fingerprint: values.fingerprint || null,
    user_attribute: values.attribute || null,
    user_filter: values.filter || null,
    group_base: values.groupBase || null,
    sync_interval: before?.sync_interval ?? DEFAULT_SYNC_INTERVAL,
  }
  const submit = () =>
    old
      ? patchSpec('provider', old, { ldap })
      : createObject('provider', '', values.name, {
          kind: 'ldap',
          ldap,
          organization: values.organization || null,
        })
  return (
    <FormDialog
      title={old ? `Edit ${values.name}` : 'Add a directory'}
      submit={old ? 'Save' : 'Add'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!values.name}
      wide
    >
      {(problem) => (
        <div className="grid gap-3 sm:grid-cols-2">
          {!old && (
            <>
              <TextField
                label="Name"
                data-autofocus=""
                placeholder="corp"
                {...bind('name', problem, 'meta.name')}
              />
              <TextField
                label="Organization (optional)"
                hint="Its users belong to it, and sign in as USER@NAME"
                {...bind('organization', problem, 'spec.organization')}
              />
            </>
          )}
          <TextField
            label="Servers"
            placeholder="ldaps://dc1 ldaps://dc2"
            hint="Tried in order. ldap:// uses StartTLS"
            {...bind('urls', problem, 'spec.ldap.urls')}
          />
          <TextField
            label="User base"
            placeholder="DC=corp,DC=example"
            {...bind('base', problem, 'spec.ldap.base')}
          />
          <TextField
            label="Bind user"
            hint="A DN or user@realm. Empty for anonymous searches"
            {...bind('user', problem, 'spec.ldap.bind_user')}
          />
          <TextField
            label="Bind password"
            type="password"
            autoComplete="new-password"
            placeholder={old && 'Unchanged'}
            {...bind('password', problem, 'spec.ldap.bind_password')}
          />
          <TextField
            label="User attribute (optional)"
            placeholder="sAMAccountName or uid"
            {...bind('attribute', problem, 'spec.ldap.user_attribute')}
          />
          <TextField
            label="User filter (optional)"
            placeholder="(employeeType=staff)"
            {...bind('filter', problem, 'spec.ldap.user_filter')}
          />
          <TextField
            label="Group base (optional)"
            {...bind('groupBase', problem, 'spec.ldap.group_base')}
          />
          <TextField
            label="Certificate fingerprint (optional)"
            hint="SHA-256. Only this certificate is then accepted"
            {...bind('fingerprint', problem, 'spec.ldap.fingerprint')}
          />
          <div className="sm:col-span-2">
            <TextArea
              label="CA certificates (optional)"
              rows={3}
              hint="PEM. The default is the CAs that the voters trust"
              {...bind('ca', problem, 'spec.ldap.ca')}
            />
          </div>
        </div>
      )}
    </FormDialog>
  )
}
