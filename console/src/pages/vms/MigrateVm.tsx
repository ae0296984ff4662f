// Migrates a VM to another node, live if it is running.
import { useState } from 'react'
import { migrateVm } from '../../api/actions'
import { usePermission } from '../../api/permissions'
import type { Vm } from '../../api/types'
import { Checkbox } from '../../components/form/Checkbox'
import { useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { quantityField } from '../../components/form/parse'
import { TargetNodeField } from './TargetNodeField'

/** The default maximum downtime in milliseconds. */
const DOWNTIME = 300
const MODES = [
  { value: 'auto', label: 'Automatic: post-copy only if needed' },
  { value: 'pre_copy', label: 'Pre-copy' },
  { value: 'post_copy', label: 'Post-copy' },
]

export function MigrateVm({ vm, onClose }: { vm: Vm; onClose: () => void }) {
  const permission = usePermission({ permission: 'vm:migrate', system: true })
  const here = vm.status.placement?.node
  // A remote hypervisor applies its own limits.
  const hypervisor = vm.spec.remote?.hypervisor ?? undefined
  const disks = new Set(vm.spec.disks.map((disk) => disk.volume))
  const volumes = useOptions('volume', vm.meta.project ?? '')
  const allPools = useOptions('pool')
  const loadError = volumes.status.error ?? allPools.status.error
  const used = volumes.items
    .filter((volume) => disks.has(volume.meta.name))
    .map((volume) => volume.spec.pool)
  const pools = allPools.items.filter((pool) => !pool.spec.shared).map((pool) => pool.meta.name)
  const local = pools.some((name) => used.includes(name))
  const [to, setTo] = useState('')
  const [pool, setPool] = useState('')
  const [downtime, setDowntime] = useState(String(DOWNTIME))
  const [deadline, setDeadline] = useState('')
  const [mode, setMode] = useState('auto')
  const [bandwidth, setBandwidth] = useState('')
  const [allowsDefects, setAllowsDefects] = useState(false)
  const defaultBus = vm.spec.preset === 'windows' ? 'sata' : 'virtio'
  const hasSataDisk =
    !hypervisor && vm.spec.disks.some((disk) => (disk.bus ?? defaultBus) === 'sata')
  const runs = !hypervisor && ['running', 'paused'].includes(vm.status.state)
  const live = () => ({
    max_downtime_ms: Number(downtime),
    mode,
    bandwidth: quantityField('bandwidth', bandwidth, 'bandwidth'),
  })
  return (
    <FormDialog
      title={`Migrate ${vm.meta.name}`}
      submit="Migrate"
      disabled={!permission.allowed}
      onClose={onClose}
      onSubmit={() =>
        migrateVm(vm, {
          to: to || undefined,
          pool: pool || undefined,
          deadline: quantityField('deadline', deadline, 'duration'),
          allow_qemu_defects: allowsDefects || undefined,
          ...(runs && live()),
        })
      }
    >
      {(problem) => (
        <>
          {permission.allowed ? (
            <TargetNodeField
              vms={[vm]}
              value={to}
              error={errorAt(problem, 'to')}
              onChange={setTo}
              hint={`Currently on ${here ?? 'no node'}${hypervisor ? '' : '. Local disks are migrated too'}`}
            />
          ) : (
            <p>{permission.reason}.</p>
          )}
          {loadError && <p className="text-bad">{loadError}</p>}
          {local && pools.length > 1 && (
            <SelectField
              label="Target pool"
              value={pool}
              error={errorAt(problem, 'pool')}
              onChange={(e) => setPool(e.target.value)}
              hint="Local disks are copied to this pool"
              options={[
                { value: '', label: 'Same pool name' },
                ...pools.map((name) => ({ value: name, label: name })),
              ]}
            />
          )}
          {!hypervisor && (
            <TextField
              label="Deadline"
              placeholder="such as 30m"
              value={deadline}
              error={errorAt(problem, 'deadline')}
              onChange={(e) => setDeadline(e.target.value)}
              hint="The default is 10 minutes, plus time for local disks"
            />
          )}
          {runs && (
            <>
              <TextField
                label="Maximum downtime (ms)"
                type="number"
                min={1}
                value={downtime}
                error={errorAt(problem, 'max_downtime_ms')}
                onChange={(e) => setDowntime(e.target.value)}
                hint="Live migration pauses the guest only to copy the last of its memory"
              />
              <SelectField
                label="Mode"
                value={mode}
                options={MODES}
                onChange={(e) => setMode(e.target.value)}
                hint="With post-copy, the guest resumes before all memory is copied, and restarts if either node fails meanwhile"
              />
              <TextField
                label="Bandwidth"
                placeholder="such as 100MiB/s"
                value={bandwidth}
                error={errorAt(problem, 'bandwidth')}
                onChange={(e) => setBandwidth(e.target.value)}
                hint="Limits the memory transfer. Unlimited by default"
              />
            </>
          )}
          {hasSataDisk && (
            <Checkbox
              label="Allow a node whose QEMU can hang when the guest trims a SATA disk"
              checked={allowsDefects}
              onChange={setAllowsDefects}
              multiline
            />
          )}
        </>
      )}
    </FormDialog>
  )
}
