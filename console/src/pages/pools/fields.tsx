// The fields of a pool that can change after its creation: tier, cost and access to Ceph.
import { Problem } from '../../api/client'
import type { Schemas } from '../../api/requestTypes'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt } from '../../components/form/FormDialog'
import { splitList, validationError } from '../../components/form/parse'

export interface PoolSettings {
  tier: Schemas['PoolTier'] | ''
  cost: string
  monitors: string
  user: string
  key: string
}

interface Props {
  values: PoolSettings
  set: (change: Partial<PoolSettings>) => void
  problem: Problem | undefined
}

const TIERS: Choice<PoolSettings['tier']>[] = [
  { value: '', label: 'None' },
  { value: 'hot', label: 'Hot' },
  { value: 'warm', label: 'Warm' },
  { value: 'cold', label: 'Cold' },
]

export const monitorsOf = (values: PoolSettings): string[] => splitList(values.monitors)

export function costOf({ cost }: PoolSettings): number | undefined {
  if (!cost.trim()) return undefined
  if (Number(cost) >= 0) return Number(cost)
  throw validationError('spec.cost', 'The cost must be a number such as 0.08')
}

export function TierFields({ values, set, problem }: Props) {
  return (
    <div className="grid grid-cols-2 gap-3">
      <SelectField
        label="Tier"
        value={values.tier}
        options={TIERS}
        error={errorAt(problem, 'spec.tier')}
        onChange={(event) => set({ tier: event.target.value as PoolSettings['tier'] })}
      />
      <TextField
        label="Cost (optional)"
        hint="Per GiB and month"
        inputMode="decimal"
        value={values.cost}
        error={errorAt(problem, 'spec.cost')}
        onChange={(event) => set({ cost: event.target.value })}
      />
    </div>
  )
}

export function CephFields({ values, set, problem, hasKey }: Props & { hasKey?: boolean }) {
  return (
    <>
      <TextField
        label="Monitors"
        value={values.monitors}
        placeholder="10.0.0.1, 10.0.0.2:3300"
        error={errorAt(problem, 'spec.rbd.monitors')}
        hint="Empty: the monitors and the keyring in each node’s ceph.conf"
        onChange={(event) => set({ monitors: event.target.value })}
      />
      <div className="grid grid-cols-2 gap-3">
        <TextField
          label="Ceph user"
          value={values.user}
          placeholder="admin"
          error={errorAt(problem, 'spec.rbd.user')}
          onChange={(event) => set({ user: event.target.value })}
        />
        <TextField
          label="Cephx key"
          type="password"
          autoComplete="off"
          value={values.key}
          hint={hasKey ? 'Empty: keep the stored key' : undefined}
          error={errorAt(problem, 'spec.rbd.key')}
          onChange={(event) => set({ key: event.target.value })}
        />
      </div>
    </>
  )
}
