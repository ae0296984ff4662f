// The form that creates or changes an alert rule.
import { replaceEntries } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import type { AlertRule } from '../../api/types'
import { shellQuote } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { SelectField, TextArea, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { requiredDurationField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { formatLabels, parseLabels, SEVERITIES } from './alerts'

interface Props {
  project: string
  rule?: AlertRule
  /** The query of a new rule. */
  expr?: string
  onClose: () => void
}

export function RuleForm({ project, rule, expr = '', onClose }: Props) {
  const {
    values: form,
    set,
    bind,
  } = useForm({
    name: rule?.meta.name ?? '',
    expr: rule?.spec.expr ?? expr,
    for: rule ? `${rule.spec.for ?? 0}s` : '5m',
    severity: rule?.spec.severity ?? 'warning',
    keep_firing_for: `${rule?.spec.keep_firing_for ?? 0}s`,
    summary: rule?.spec.summary ?? '',
    labels: formatLabels(rule?.spec.labels),
    disabled: rule?.spec.disabled ?? false,
  })
  const { name, ...fields } = form
  const hasQuery = rule?.spec.expr !== ''
  const save = () => {
    const spec = {
      ...fields,
      labels: parseLabels(form.labels),
      for: requiredDurationField('spec.for', form.for),
      keep_firing_for: requiredDurationField('spec.keep_firing_for', form.keep_firing_for),
    }
    return rule
      ? patchSpec('alert-rule', rule, {
          ...spec,
          labels: replaceEntries(rule.spec.labels, spec.labels),
        })
      : createObject('alert-rule', project, name, spec)
  }
  const flags = `${hasQuery ? ` --expr ${shellQuote(form.expr)}` : ''} --for ${shellQuote(form.for)} --severity ${form.severity}`
  return (
    <FormDialog
      title={rule ? `Change rule ${name}` : 'Create an alert rule'}
      submit={rule ? 'Save' : 'Create'}
      onSubmit={save}
      onClose={onClose}
      disabled={!name}
    >
      {(problem) => (
        <>
          {!rule && (
            <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
          )}
          {hasQuery ? (
            <>
              <TextArea
                label="Query"
                rows={3}
                hint="Each series that it returns is an alert."
                {...bind('expr', problem, 'spec.expr')}
              />
              <TextField
                label="Summary"
                placeholder="{{ $labels.vm }} uses {{ $value }} CPUs"
                {...bind('summary', problem, 'spec.summary')}
              />
            </>
          ) : (
            <p className="text-dim">{form.summary}</p>
          )}
          <div className="grid grid-cols-3 gap-4">
            <TextField label="Fires after" {...bind('for', problem, 'spec.for')} />
            <TextField
              label="Ends after"
              {...bind('keep_firing_for', problem, 'spec.keep_firing_for')}
            />
            <SelectField label="Severity" options={SEVERITIES} {...bind('severity')} />
          </div>
          <TextField
            label="Labels to add"
            placeholder="team=storage"
            {...bind('labels', problem, 'spec.labels')}
          />
          <Checkbox
            label="Disabled"
            checked={form.disabled}
            onChange={(checked) => set({ disabled: checked })}
          />
          <CommandLine
            text={`novacron alert-rule ${rule ? 'set' : 'create'} ${shellQuote(name || 'NAME')}${flags}`}
          />
        </>
      )}
    </FormDialog>
  )
}
