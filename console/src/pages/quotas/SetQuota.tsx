// The form for a quota's subject and limits.
import { useState } from 'react'
import { setQuota } from '../../api/actions'
import { useList } from '../../api/queries'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { readQuantity } from '../../components/quantity'
import { isBytes, QUOTA_RESOURCES } from './resources'

/** Returns the limit or an error message. */
function readLimit(resource: string, text: string): number | string {
  if (isBytes(resource)) return readQuantity(text, resource === 'memory' ? 'memory' : 'storage')
  return /^\d+$/.test(text.trim()) ? Number(text) : 'Enter a whole number'
}

/** Empty fields are skipped. */
function read(limits: Record<string, string>) {
  const entered: Record<string, number> = {}
  const errors: Record<string, string> = {}
  for (const [resource, text] of Object.entries(limits)) {
    if (!text.trim()) continue
    const limit = readLimit(resource, text)
    if (typeof limit === 'string') errors[resource] = limit
    else entered[resource] = limit
  }
  return { entered, errors }
}

export function SetQuota({ onClose }: { onClose: () => void }) {
  const named = (
    kind: 'project' | 'organization' | 'user',
    list: { meta: { name: string } }[] | undefined,
  ) =>
    (list ?? []).map(({ meta }) => ({
      value: `${kind}.${meta.name}`,
      label: `${kind} ${meta.name}`,
    }))
  const holders = [
    ...named('project', useList('project', '').data?.items),
    ...named('organization', useList('organization', '').data?.items),
    ...named('user', useList('user', '').data?.items),
    { value: 'system', label: 'the whole system' },
  ]
  const quotas = useList('quota', '').data?.items ?? []
  const [holder, setHolder] = useState('project.default')
  const [limits, setLimits] = useState<Record<string, string>>({})
  const { entered, errors } = read(limits)
  const { requests, ...hard } = entered
  return (
    <FormDialog
      title="Set a quota"
      submit="Set"
      onSubmit={() =>
        setQuota(
          holder,
          { hard, requests },
          quotas.some(({ meta }) => meta.name === holder),
        )
      }
      onClose={onClose}
      disabled={Object.keys(entered).length === 0 || Object.keys(errors).length > 0}
    >
      {(problem) => (
        <>
          <SelectField
            label="For"
            data-autofocus=""
            value={holder}
            options={holders}
            error={errorAt(problem, 'meta.name')}
            onChange={(event) => setHolder(event.target.value)}
          />
          <fieldset className="grid grid-cols-2 gap-3">
            <legend className="mb-1 text-dim">Hard limits. Empty fields are left unchanged</legend>
            {[...QUOTA_RESOURCES, 'requests'].map((resource) => (
              <TextField
                key={resource}
                label={resource === 'requests' ? 'requests per second' : resource}
                inputMode={isBytes(resource) ? 'text' : 'numeric'}
                placeholder={isBytes(resource) ? 'such as 64GiB' : undefined}
                value={limits[resource] ?? ''}
                error={
                  errors[resource] ?? errorAt(problem, `spec.hard.${resource}`, `spec.${resource}`)
                }
                onChange={(event) =>
                  setLimits((before) => ({ ...before, [resource]: event.target.value }))
                }
              />
            ))}
          </fieldset>
        </>
      )}
    </FormDialog>
  )
}
