// Changes a pool's tier, cost, encryption default, replication settings and access to Ceph or a SAN.
import { useState } from 'react'
import { patchLatestSpec } from '../../api/objects'
import type { Pool } from '../../api/types'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { quantityField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { bytesFlag, durationFlag } from '../../components/format'
import { CephFields, costOf, monitorsOf, TierFields, type PoolSettings } from './fields'
import { SanAccessFields, sanFormOf, sanPatchOf } from './san'

export function ChangePool({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  const { tier, cost, rbd, replication, san } = pool.spec
  const monitors = rbd?.monitors ?? []
  const { values, set } = useForm<PoolSettings>({
    tier: tier ?? '',
    cost: String(cost ?? ''),
    monitors: monitors.join(', '),
    user: rbd?.user ?? '',
    key: '',
  })
  const { values: limits, bind } = useForm({
    rate: replication?.resync_rate ? bytesFlag(replication.resync_rate) : '',
    delay: durationFlag(replication?.rebuild_delay),
    interval: durationFlag(replication?.verify_interval),
  })
  const [encrypts, setEncrypts] = useState(pool.spec.encrypt_volumes ?? false)
  const lun = useForm(sanFormOf(san))
  const replicationOf = () => ({
    resync_rate: quantityField('spec.replication.resync_rate', limits.rate, 'bandwidth'),
    rebuild_delay: quantityField('spec.replication.rebuild_delay', limits.delay, 'duration'),
    verify_interval: quantityField('spec.replication.verify_interval', limits.interval, 'duration'),
  })
  const submit = async (): Promise<void> => {
    const access = rbd
      ? {
          monitors: monitorsOf(values),
          user: values.user || null,
          key: values.key.trim() || undefined,
        }
      : undefined
    await patchLatestSpec('pool', '', pool.meta.name, {
      tier: values.tier || null,
      cost: costOf(values) ?? null,
      encrypt_volumes: encrypts,
      rbd: access,
      san: san ? sanPatchOf(lun.values) : undefined,
      replication: replication ? replicationOf() : undefined,
    })
  }
  return (
    <FormDialog
      title={`Change pool ${pool.meta.name}`}
      submit="Save"
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <TierFields values={values} set={set} problem={problem} />
          {!rbd && pool.spec.kind !== 'lvm' && (
            <Checkbox label="Encrypt new volumes" checked={encrypts} onChange={setEncrypts} />
          )}
          {replication && (
            <>
              <TextField
                label="Resync rate"
                hint="The limit for each volume, per second"
                {...bind('rate', problem, 'spec.replication.resync_rate')}
              />
              <TextField
                label="Rebuild delay"
                hint="How long a copy may be stale before it is rebuilt on another node"
                {...bind('delay', problem, 'spec.replication.rebuild_delay')}
              />
              <TextField
                label="Verification interval"
                hint="The time between two comparisons of a volume’s copies; 0s for none"
                {...bind('interval', problem, 'spec.replication.verify_interval')}
              />
            </>
          )}
          {san && (
            <SanAccessFields
              values={lun.values}
              set={lun.set}
              problem={problem}
              isInitialized={pool.status.founder?.done}
              hasPassword={Boolean(san.chap_password)}
            />
          )}
          {rbd && (
            <CephFields values={values} set={set} problem={problem} hasKey={Boolean(rbd.key)} />
          )}
        </>
      )}
    </FormDialog>
  )
}
