// The form for a new pool.
import { createObject } from '../../api/objects'
import type { Schemas, Spec } from '../../api/requestTypes'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { CephFields, costOf, monitorsOf, TierFields, type PoolSettings } from './fields'
import { LunPicker } from './LunPicker'
import { LunFields, SanAccessFields, sanFlagsOf, sanFormOf, sanSpecOf, type SanForm } from './san'

const KINDS: Choice<Schemas['PoolKind']>[] = [
  { value: 'dir', label: 'Directory' },
  { value: 'lvm', label: 'LVM thin pool' },
  { value: 'drbd', label: 'Replicated between two nodes' },
  { value: 'san', label: 'SAN' },
  { value: 'rbd', label: 'Ceph RBD' },
]

interface Form extends PoolSettings, SanForm {
  name: string
  kind: Schemas['PoolKind']
  /** The directory, `VG/THIN`, or the Ceph pool. */
  location: string
  shared: boolean
}

function specOf(form: Form): Spec<'pool'> {
  const location = form.location.trim()
  const common = { kind: form.kind, tier: form.tier || undefined, cost: costOf(form) }
  if (form.kind === 'dir')
    return { ...common, path: location || undefined, shared: form.shared || undefined }
  if (form.kind === 'san') return { ...common, san: sanSpecOf(form) }
  const [group = '', ...thin] = location.split('/')
  if (form.kind === 'lvm' || form.kind === 'drbd')
    return { ...common, lvm: { volume_group: group, thin_pool: thin.join('/') } }
  return {
    ...common,
    rbd: {
      pool: location,
      monitors: monitorsOf(form),
      user: form.user || undefined,
      key: form.key.trim() || undefined,
    },
  }
}

function commandOf(form: Form): string {
  const flag = (name: string, value: string): string =>
    value.trim() ? ` --${name} ${value.trim()}` : ''
  const ceph =
    flag('monitor', monitorsOf(form).join(',')) +
    flag('ceph-user', form.user) +
    flag('key-file', form.key && '-')
  const san = sanFlagsOf(form).map(([name, value]) => flag(name, value))
  const place = {
    dir: flag('path', form.location) + (form.shared ? ' --shared' : ''),
    lvm: flag('lvm', form.location),
    drbd: ` --replicated${flag('lvm', form.location)}`,
    rbd: flag('rbd', form.location) + ceph,
    san: san.join('') + (form.wipe ? ' --wipe' : ''),
  }[form.kind]
  return `novacron pool create ${form.name || 'NAME'}${place}${flag('tier', form.tier)}${flag('cost', form.cost)}`
}

export function CreatePool({ onClose }: { onClose: () => void }) {
  const {
    values: form,
    set,
    bind,
  } = useForm<Form>({
    name: '',
    kind: 'dir',
    location: '',
    shared: false,
    tier: '',
    cost: '',
    monitors: '',
    user: '',
    key: '',
    ...sanFormOf(),
  })
  const { name, kind, shared } = form
  const lun = form.transport === 'device' ? form.device : form.target
  const location = kind === 'san' ? lun : form.location
  const incomplete = !name || ((shared || kind !== 'dir') && !location.trim())
  return (
    <FormDialog
      title="Create a pool"
      submit="Create"
      onSubmit={async () => createObject('pool', '', name, specOf(form))}
      onClose={onClose}
      disabled={incomplete}
    >
      {(problem) => (
        <>
          <div className="grid grid-cols-2 gap-3">
            <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
            <SelectField
              label="Kind"
              value={kind}
              options={KINDS}
              onChange={(event) =>
                set({ kind: event.target.value as Form['kind'], location: '', shared: false })
              }
            />
          </div>
          {kind === 'dir' && (
            <>
              <TextField
                label={shared ? 'Directory' : 'Directory (optional)'}
                placeholder={shared ? '/srv/nfs' : '/srv/novacron'}
                {...bind('location', problem, 'spec.path')}
                hint={
                  shared
                    ? 'An absolute path that is mounted on every node'
                    : 'An absolute path on each node. The default is in the node’s data directory'
                }
              />
              <Checkbox
                label="The same directory on all nodes, such as a mounted NFS export"
                checked={shared}
                onChange={(checked) => set({ shared: checked })}
              />
            </>
          )}
          {(kind === 'lvm' || kind === 'drbd') && (
            <TextField
              label="Thin pool"
              placeholder="vg0/thin"
              hint={
                kind === 'lvm'
                  ? 'An existing thin pool, local to each node that has it'
                  : 'An existing thin pool with this name on two or more nodes that have DRBD'
              }
              {...bind('location', problem, 'spec.lvm')}
            />
          )}
          {kind === 'rbd' && (
            <>
              <TextField
                label="Ceph pool"
                placeholder="vms"
                {...bind('location', problem, 'spec.rbd.pool')}
              />
              <CephFields values={form} set={set} problem={problem} />
            </>
          )}
          {kind === 'san' && (
            <>
              <LunFields values={form} set={set} problem={problem} />
              <SanAccessFields values={form} set={set} problem={problem} />
              {form.transport === 'iscsi' && <LunPicker values={form} set={set} />}
            </>
          )}
          <TierFields values={form} set={set} problem={problem} />
          <CommandLine text={commandOf(form)} />
        </>
      )}
    </FormDialog>
  )
}
