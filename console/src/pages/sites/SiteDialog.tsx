// The form that invites another cluster, accepts its invitation, or changes a site.
import { useState } from 'react'
import { resetUndefined } from '../../api/mergePatch'
import { createFromDraft, createObject, patchSpec } from '../../api/objects'
import type { Schemas } from '../../api/requestTypes'
import type { Site } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { choices, useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { mappingOptions, NetworkMapping } from '../../components/form/NetworkMapping'
import { splitList } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { SecretDialog } from '../../components/SecretDialog'

interface Props {
  project: string
  /** The site to change, or how to create one. */
  subject: Site | 'invite' | 'add'
  onClose: () => void
}

const TITLES = { invite: 'Create a site token', add: 'Add a site' }

export function SiteDialog({ project, subject, onClose }: Props) {
  // Saving fails if another client changes the site while the form is open.
  const [old] = useState(typeof subject === 'string' ? undefined : subject)
  const [secret, setSecret] = useState<string | null>()
  const pools = useOptions('pool')
  const { values, set, bind } = useForm({
    name: subject === 'invite' ? 'primary' : '',
    token: '',
    addresses: old?.spec.addresses.join(', ') ?? '',
    pool: old?.spec.pool ?? '',
    networks: old?.spec.networks ?? [],
  })

  const { name, networks } = values
  const spec = { addresses: splitList(values.addresses), pool: values.pool || undefined, networks }
  const submit = async () => {
    if (old) return patchSpec('site', old, resetUndefined(spec))
    if (subject === 'add')
      return createObject('site', project, name, { ...spec, token: values.token.trim() })

    const draft = { meta: { name }, spec }
    setSecret((await createFromDraft<'site', Schemas['NewSite']>('site', project, draft)).secret)
  }

  if (secret)
    return (
      <SecretDialog title="New site token" secret={secret} onClose={onClose}>
        In the other cluster, add a site with it within 24 hours.
      </SecretDialog>
    )

  const words = subject === 'add' ? ['add', name || 'NAME', 'TOKEN'] : ['token', 'create', name]
  const command = commandLine(
    ['site', ...words],
    [
      ...spec.addresses.map((address): [string, string] => ['address', address]),
      ['pool', values.pool],
      ...mappingOptions(networks),
    ],
  )
  return (
    <FormDialog
      title={typeof subject === 'string' ? TITLES[subject] : `Edit site ${subject.meta.name}`}
      submit={old ? 'Save' : subject === 'add' ? 'Add' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      stays={subject === 'invite'}
      disabled={!old && (!name || (subject === 'add' && !values.token.trim()))}
    >
      {(problem) => (
        <>
          {!old && (
            <TextField
              label="Name"
              hint="What this cluster calls the other one"
              data-autofocus=""
              {...bind('name', problem, 'meta.name')}
            />
          )}
          {subject === 'add' && (
            <TextField
              label="Token"
              type="password"
              autoComplete="new-password"
              hint="Create it in the other cluster"
              {...bind('token', problem, 'spec.token')}
            />
          )}
          <SelectField
            label="Pool of standby VMs"
            status={pools.status}
            options={choices(pools.names, 'Default')}
            {...bind('pool', problem, 'spec.pool')}
          />
          <NetworkMapping
            project={project}
            mappings={networks}
            onChange={(mappings) => set({ networks: mappings })}
            error={errorAt(problem, 'spec.networks')}
          />
          <TextField
            label="Addresses"
            placeholder="Those that the other site advertises"
            {...bind('addresses', problem, 'spec.addresses')}
          />
          {!old && <CommandLine text={command} stacked />}
        </>
      )}
    </FormDialog>
  )
}
