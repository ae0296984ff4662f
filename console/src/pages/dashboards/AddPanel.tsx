// The form that adds a query to a saved dashboard, or to a new one.
import { useNavigate } from '@tanstack/react-router'
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/monitoring'
import { useList } from '../../api/queries'
import type { Unit } from '../../components/chart/units'
import { SelectField, TextArea, TextField } from '../../components/Field'
import { errorAt, FormDialog } from '../../components/FormDialog'
import { chartUnit, UNITS } from './units'

interface Props {
  project: string
  dashboard?: string
  expr?: string
  unit?: Unit
  onClose: () => void
}

export function AddPanel({ project, dashboard = '', expr = '', unit = 'number', onClose }: Props) {
  const [form, setForm] = useState({ dashboard, expr, unit, title: '' })
  const set = (change: Partial<typeof form>) => setForm({ ...form, ...change })
  const dashboards = useList('dashboard', project).data?.items ?? []
  const navigate = useNavigate()
  const save = async () => {
    const panel = { title: form.title, expr: form.expr, unit: UNITS.find((each) => each.value === form.unit)?.saved }
    const existing = dashboards.find((each) => each.meta.name === form.dashboard)
    if (existing) await patchSpec('dashboard', existing, { panels: [...existing.spec.panels, panel] })
    else await createObject('dashboard', project, form.dashboard, { panels: [panel] })
    await navigate({ to: '/p/$project/saved-dashboards/$name', params: { project, name: form.dashboard } })
  }
  return (
    <FormDialog title="Add a panel" submit="Add" onSubmit={save} onClose={onClose} disabled={!form.dashboard || !form.title || !form.expr}>
      {(problem) => (
        <>
          <TextField
            label="Dashboard" data-autofocus="" list="saved-dashboards" hint="A new name creates a dashboard." value={form.dashboard}
            error={errorAt(problem, 'meta.name')} onChange={(event) => set({ dashboard: event.target.value })}
          />
          <datalist id="saved-dashboards">
            {dashboards.map((each) => <option key={each.meta.uid}>{each.meta.name}</option>)}
          </datalist>
          <TextField label="Title" value={form.title} onChange={(event) => set({ title: event.target.value })} />
          <TextArea label="Query" rows={3} value={form.expr} onChange={(event) => set({ expr: event.target.value })} />
          <SelectField label="Panel unit" value={form.unit} options={UNITS} onChange={(event) => set({ unit: chartUnit(event.target.value) })} />
        </>
      )}
    </FormDialog>
  )
}
