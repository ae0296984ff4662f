// Changes a pool's tier, cost and access to Ceph.
import { patchLatestSpec } from '../../api/objects'
import type { Pool } from '../../api/types'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { CephFields, costOf, monitorsOf, TierFields, type PoolSettings } from './fields'

export function ChangePool({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  const { tier, cost, rbd } = pool.spec
  const monitors = rbd?.monitors ?? []
  const { values, set } = useForm<PoolSettings>({
    tier: tier ?? '',
    cost: String(cost ?? ''),
    monitors: monitors.join(', '),
    user: rbd?.user ?? '',
    key: '',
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
      rbd: access,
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
          {rbd && (
            <CephFields values={values} set={set} problem={problem} hasKey={Boolean(rbd.key)} />
          )}
        </>
      )}
    </FormDialog>
  )
}
