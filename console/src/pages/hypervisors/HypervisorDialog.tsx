// The form that adds or changes a remote hypervisor.
import { createObject, patchSpec } from '../../api/objects'
import type { Schemas } from '../../api/requestTypes'
import type { Hypervisor } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextArea, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'

const KINDS: Choice<Schemas['VmDriver']>[] = [
  { value: 'vsphere', label: 'VMware vCenter or ESXi' },
  { value: 'hyperv', label: 'Hyper-V (experimental)' },
]

const lines = (text: string): string[] =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean)
const each = (flag: string, values: string[]): [string, string][] =>
  values.map((value) => [flag, value])

export function HypervisorDialog({
  hypervisor,
  onClose,
}: {
  hypervisor?: Hypervisor
  onClose: () => void
}) {
  const old = hypervisor?.spec
  const { values, bind } = useForm({
    name: hypervisor?.meta.name ?? '',
    kind: old?.kind ?? 'vsphere',
    url: old?.url ?? '',
    user: old?.user ?? '',
    password: '',
    fingerprint: old?.fingerprint ?? '',
    ca: old?.ca ?? '',
    projects: old?.projects.join('\n') ?? 'default',
    networks: old?.networks.join('\n') ?? '',
    datastore: old?.datastore ?? '',
  })
  const { name, kind, url, user, fingerprint, datastore } = values
  const [projects, networks] = [lines(values.projects), lines(values.networks)]
  // In a merge patch, `null` removes a field.
  const orNone = (text: string): string | null | undefined => text || (old ? null : undefined)
  const spec = {
    kind,
    url,
    user,
    projects,
    networks,
    password: values.password || undefined,
    fingerprint: orNone(fingerprint),
    ca: orNone(values.ca),
    datastore: orNone(datastore),
  }
  const submit = () =>
    hypervisor
      ? patchSpec('hypervisor', hypervisor, spec)
      : createObject('hypervisor', '', name, spec)
  const command = commandLine(
    ['hypervisor', 'add', name || 'NAME'],
    [
      ['kind', kind],
      ['url', url],
      ['user', user],
      ['password-stdin', true],
      ['fingerprint', fingerprint],
      ['ca', values.ca && 'FILE'],
      ...each('allow-project', projects),
      ...each('network', networks),
      ['datastore', datastore],
    ],
  )
  return (
    <FormDialog
      title={old ? `Change ${name}` : 'Add a hypervisor'}
      submit={old ? 'Save' : 'Add'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!name}
    >
      {(problem) => (
        <>
          <div className="grid gap-3 sm:grid-cols-2">
            {!old && (
              <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
            )}
            {!old && <SelectField label="Kind" options={KINDS} {...bind('kind')} />}
            <TextField
              label="URL"
              placeholder="https://vcenter.example.com"
              {...bind('url', problem, 'spec.url')}
            />
            <TextField
              label="Datastore"
              placeholder="Automatic"
              {...bind('datastore', problem, 'spec.datastore')}
            />
            <TextField label="User" {...bind('user', problem, 'spec.user')} />
            <TextField
              label="Password"
              type="password"
              autoComplete="new-password"
              placeholder={old && 'Unchanged'}
              {...bind('password', problem, 'spec.password')}
            />
            <TextArea
              label="Projects"
              rows={2}
              hint="Those that may create VMs; one per line"
              {...bind('projects', problem, 'spec.projects')}
            />
            <TextArea
              label="Networks"
              rows={2}
              hint="Those for new VMs; one per line"
              {...bind('networks', problem, 'spec.networks')}
            />
          </div>
          <TextField
            label="Certificate fingerprint"
            hint="SHA-256. Only this certificate is then accepted"
            {...bind('fingerprint', problem, 'spec.fingerprint')}
          />
          <TextArea
            label="CA certificates"
            rows={2}
            hint="PEM. Without these or a fingerprint, the gateway node’s CAs are trusted"
            {...bind('ca', problem, 'spec.ca')}
          />
          {!old && <CommandLine text={command} stacked />}
        </>
      )}
    </FormDialog>
  )
}
