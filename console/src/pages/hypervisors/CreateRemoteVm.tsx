// Creates a VM on a remote hypervisor, empty or from one of its templates.
import { useNavigate } from '@tanstack/react-router'
import { createVm } from '../../api/actions'
import type { VmDraft } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { choices } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { quantityField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'

interface Props {
  project: string
  driver?: string
  hypervisor?: string
  template?: string
  onClose: () => void
}

type Field = 'name' | 'driver' | 'hypervisor' | 'template' | 'cpus' | 'memory' | 'disk' | 'network'

export function CreateRemoteVm({ project, onClose, ...given }: Props) {
  const navigate = useNavigate()
  const { values, bind } = useForm<Record<Field, string>>({
    name: '',
    driver: given.driver ?? 'vsphere',
    hypervisor: given.hypervisor ?? '',
    template: given.template ?? '',
    cpus: '2',
    memory: '2GiB',
    disk: '',
    network: '',
  })
  const { name, driver, hypervisor, template, cpus, memory } = values
  const [disk, network] = template ? ['', ''] : [values.disk, values.network]
  const submit = async () => {
    const size = quantityField('spec.remote.disks', disk, 'storage')
    const spec: VmDraft['spec'] = {
      driver: driver === 'hyperv' ? 'hyperv' : 'vsphere',
      cpus: Number(cpus),
      memory: quantityField('spec.memory', memory, 'memory'),
      remote: {
        hypervisor: hypervisor || undefined,
        template: template || undefined,
        disks: size ? [size] : [],
        networks: network ? [network] : [],
      },
    }
    await createVm(project, { meta: { name }, spec }, crypto.randomUUID())
    await navigate({ to: '/p/$project/vms/$name', params: { project, name } })
  }
  const command = commandLine(
    ['create', name || 'NAME'],
    [
      ['driver', driver],
      ['hypervisor', hypervisor],
      ['image', template],
      ['cpus', cpus],
      ['memory', memory],
      ['disk', disk],
      ['network', network],
    ],
  )
  return (
    <FormDialog
      title={`Create a remote VM in project ${project}`}
      submit="Create"
      disabled={!name}
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <div className="grid gap-3 sm:grid-cols-2">
            <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
            <TextField
              label="Template"
              placeholder="None"
              {...bind('template', problem, 'spec.remote.template')}
            />
            <SelectField
              label="Driver"
              options={choices(['vsphere', 'hyperv'])}
              {...bind('driver', problem, 'spec.driver')}
            />
            <TextField
              label="Hypervisor"
              placeholder="The only one"
              {...bind('hypervisor', problem, 'spec.remote.hypervisor')}
            />
            <TextField label="CPUs" inputMode="numeric" {...bind('cpus', problem, 'spec.cpus')} />
            <TextField label="Memory" {...bind('memory', problem, 'spec.memory')} />
            {!template && (
              <TextField
                label="Disk"
                placeholder="10GiB"
                {...bind('disk', problem, 'spec.remote.disks')}
              />
            )}
            {!template && (
              <TextField
                label="Network"
                placeholder="The hypervisor’s default"
                {...bind('network', problem, 'spec.remote.networks')}
              />
            )}
          </div>
          <CommandLine text={command} stacked />
        </>
      )}
    </FormDialog>
  )
}
