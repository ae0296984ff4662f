// The forms that create a repository, change its credentials, and copy its backups to another one.
import type { Repository } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { SelectField, TextField } from '../../components/Field'
import { FormDialog } from '../../components/FormDialog'
import { quantityField } from '../../components/quantityField'
import { commandLine } from './forms'
import { choices, useForm, useNames } from './parts'
import { createObject, patchSpec, startJob } from './requests'

const KINDS = [{ value: 'path', label: 'Directory' }, { value: 's3', label: 'S3 bucket' }]

export function RepositoryDialog({ repository, onClose }: { repository?: Repository; onClose: () => void }) {
  const old = repository?.spec.s3
  const { values, bind } = useForm<Record<'name' | 'kind' | 'path' | 'url' | 'region' | 'accessKey' | 'secret', string>>({
    name: repository?.meta.name ?? '', kind: old ? 's3' : 'path', path: '', url: old?.url ?? '', region: old?.region ?? '', accessKey: old?.access_key_id ?? '', secret: '',
  })
  const { name, path, url, region, accessKey } = values
  const isS3 = values.kind === 's3'
  const spec = isS3 ? { s3: { url, region: region || undefined, access_key_id: accessKey, secret_access_key: values.secret } } : { path }
  const submit = () => (repository ? patchSpec('repository', repository, spec) : createObject('repository', '', name, spec))
  const command = commandLine(['repository', 'create', name || 'NAME'], isS3 ? [['s3', url], ['region', region], ['access-key-id', accessKey]] : [['path', path]])
  return (
    <FormDialog title={old ? `Change the credentials of ${name}` : 'Create a repository'} submit={old ? 'Save' : 'Create'} onSubmit={submit} onClose={onClose} disabled={!name}>
      {(problem) => (
        <>
          {!old && <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />}
          {!old && <SelectField label="Kind" options={KINDS} hint="An existing repository at the location is connected, not overwritten" {...bind('kind')} />}
          {isS3 ? (
            <>
              <TextField label="URL" placeholder="https://HOST/BUCKET/PREFIX" disabled={Boolean(old)} {...bind('url', problem, 'spec.s3.url')} />
              <TextField label="Region" placeholder="us-east-1" {...bind('region', problem, 'spec.s3.region')} />
              <TextField label="Access key ID" {...bind('accessKey', problem, 'spec.s3.access_key_id')} />
              <TextField label="Secret access key" type="password" autoComplete="new-password" {...bind('secret', problem, 'spec.s3.secret_access_key')} />
            </>
          ) : (
            <TextField label="Path" placeholder="/srv/backups" hint="Every node must mount the same directory here" {...bind('path', problem, 'spec.path')} />
          )}
          {!old && <CommandLine text={command} />}
        </>
      )}
    </FormDialog>
  )
}

export function SyncDialog({ project, from, onClose }: { project: string; from: string; onClose: () => void }) {
  const targets = useNames('repository').filter((name) => name !== from)
  const { values, bind } = useForm({ to: '', bandwidth: '' })
  const to = values.to || (targets[0] ?? '')
  const submit = () => startJob(project, 'sync', { from, repository: to, bandwidth: quantityField('spec.bandwidth', values.bandwidth, 'bandwidth') })
  return (
    <FormDialog title={`Copy the backups in ${from}`} submit="Copy backups" onSubmit={submit} onClose={onClose} disabled={!to}>
      {(problem) => targets.length === 0 ? <p>There is no second repository.</p> : (
        <>
          <SelectField label="To repository" data-autofocus="" hint="Only the data that it lacks is transferred" options={choices(targets)} {...bind('to', problem, 'spec.repository')} value={to} />
          <TextField label="Bandwidth limit per second" placeholder="Unlimited" {...bind('bandwidth', problem, 'spec.bandwidth')} />
          <CommandLine text={commandLine(['backup', 'sync'], [['from', from], ['to', to], ['bandwidth', values.bandwidth]])} />
        </>
      )}
    </FormDialog>
  )
}
