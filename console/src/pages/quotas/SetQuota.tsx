// The form for a quota's subject and limits.
import { useState } from 'react'
import { setQuota } from '../../api/actions'
import { useList } from '../../api/queries'
import { SelectField, TextField } from '../../components/Field'
import { errorAt, FormDialog } from '../../components/FormDialog'
import { QUOTA_RESOURCES, isBytes } from './resources'

const GIB = 1024 ** 3

/** Empty fields are skipped. */
function read(limits: Record<string, string>): Record<string, number> {
  const entered = Object.entries(limits).filter(([, limit]) => limit.trim() !== '')
  return Object.fromEntries(entered.map(([what, limit]) => [what, Math.round(Number(limit) * (isBytes(what) ? GIB : 1))]))
}

export function SetQuota({ onClose }: { onClose: () => void }) {
  const named = (kind: 'project' | 'organization' | 'user', list: { meta: { name: string } }[] | undefined) =>
    (list ?? []).map(({ meta }) => ({ value: `${kind}.${meta.name}`, label: `${kind} ${meta.name}` }))
  const holders = [
    ...named('project', useList('project', '').data?.items),
    ...named('organization', useList('organization', '').data?.items),
    ...named('user', useList('user', '').data?.items),
    { value: 'system', label: 'the whole system' },
  ]
  const quotas = useList('quota', '').data?.items ?? []
  const [holder, setHolder] = useState('project.default')
  const [limits, setLimits] = useState<Record<string, string>>({})
  const entered = read(limits)
  const { requests, ...hard } = entered
  const invalidKey = Object.entries(entered).find(([, limit]) => !(limit >= 0))?.[0]
  return (
    <FormDialog title="Set a quota" submit="Set" onSubmit={() => setQuota(holder, { hard, requests }, quotas.some(({ meta }) => meta.name === holder))} onClose={onClose} disabled={Object.keys(entered).length === 0 || invalidKey !== undefined}>
      {(problem) => (
        <>
          <SelectField label="For" data-autofocus="" value={holder} options={holders} error={errorAt(problem, 'meta.name')} onChange={(event) => setHolder(event.target.value)} />
          <fieldset className="grid grid-cols-2 gap-3">
            <legend className="mb-1 text-dim">Hard limits. Empty fields are left unchanged</legend>
            {[...QUOTA_RESOURCES, 'requests'].map((what) => (
              <TextField
                key={what} label={isBytes(what) ? `${what} (GiB)` : what === 'requests' ? 'requests per second' : what} inputMode="numeric" value={limits[what] ?? ''}
                error={what === invalidKey ? 'Enter a number' : errorAt(problem, `spec.hard.${what}`, `spec.${what}`)}
                onChange={(event) => setLimits((before) => ({ ...before, [what]: event.target.value }))}
              />
            ))}
          </fieldset>
        </>
      )}
    </FormDialog>
  )
}
