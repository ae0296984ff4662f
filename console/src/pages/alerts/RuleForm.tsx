// The form that creates or changes an alert rule.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/monitoring'
import type { AlertRule } from '../../api/types'
import { shellQuote } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { SelectField, TextArea, TextField } from '../../components/Field'
import { errorAt, FormDialog } from '../../components/FormDialog'
import { formatLabels, labelPatch, parseLabels, SEVERITIES } from './alerts'

interface Props {
  project: string
  rule?: AlertRule
  /** The query of a new rule. */
  expr?: string
  onClose: () => void
}

export function RuleForm({ project, rule, expr = '', onClose }: Props) {
  const [form, setForm] = useState({
    name: rule?.meta.name ?? '', expr: rule?.spec.expr ?? expr, for: rule ? `${rule.spec.for ?? 0}s` : '5m', severity: rule?.spec.severity ?? 'warning',
    keep_firing_for: `${rule?.spec.keep_firing_for ?? 0}s`, summary: rule?.spec.summary ?? '', labels: formatLabels(rule?.spec.labels), disabled: rule?.spec.disabled ?? false,
  })
  const field = (key: Exclude<keyof typeof form, 'disabled'>) => ({
    value: form[key], onChange: (event: { target: { value: string } }) => setForm({ ...form, [key]: event.target.value }),
  })
  const { name, labels, ...spec } = form
  const hasQuery = rule?.spec.expr !== ''
  const save = () =>
    rule ? patchSpec('alert-rule', rule, { ...spec, labels: labelPatch(rule.spec.labels, labels) }) : createObject('alert-rule', project, name, { ...spec, labels: parseLabels(labels) })
  const flags = `${hasQuery ? ` --expr ${shellQuote(form.expr)}` : ''} --for ${shellQuote(form.for)} --severity ${form.severity}`
  return (
    <FormDialog title={rule ? `Change rule ${name}` : 'Create an alert rule'} submit={rule ? 'Save' : 'Create'} onSubmit={save} onClose={onClose} disabled={!name}>
      {(problem) => (
        <>
          {!rule && <TextField label="Name" data-autofocus="" error={errorAt(problem, 'meta.name')} {...field('name')} />}
          {hasQuery ? (
            <>
              <TextArea label="Query" rows={3} hint="Each series that it returns is an alert." error={errorAt(problem, 'spec.expr')} {...field('expr')} />
              <TextField label="Summary" placeholder="{{ $labels.vm }} uses {{ $value }} CPUs" error={errorAt(problem, 'spec.summary')} {...field('summary')} />
            </>
          ) : (
            <p className="text-dim">{form.summary}</p>
          )}
          <div className="grid grid-cols-3 gap-4">
            <TextField label="Fires after" error={errorAt(problem, 'spec.for')} {...field('for')} />
            <TextField label="Ends after" error={errorAt(problem, 'spec.keep_firing_for')} {...field('keep_firing_for')} />
            <SelectField label="Severity" options={SEVERITIES} {...field('severity')} />
          </div>
          <TextField label="Labels to add" placeholder="team=storage" error={errorAt(problem, 'spec.labels')} {...field('labels')} />
          <label className="flex items-center gap-2">
            <input type="checkbox" className="size-4 accent-accent" checked={form.disabled} onChange={(event) => setForm({ ...form, disabled: event.target.checked })} />
            Disabled
          </label>
          <CommandLine text={`novacron alert-rule ${rule ? 'set' : 'create'} ${shellQuote(name || 'NAME')}${flags}`} />
        </>
      )}
    </FormDialog>
  )
}
