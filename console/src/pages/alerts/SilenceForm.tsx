// The form for a new silence.
import { createObject } from '../../api/objects'
import type { Alert } from '../../api/types'
import { shellQuote } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { readQuantity } from '../../components/quantity'
import { formatLabels, parseLabels } from './alerts'

export function SilenceForm({
  project,
  alert,
  onClose,
}: {
  project: string
  alert?: Alert
  onClose: () => void
}) {
  const { values: form, bind } = useForm({
    matchers: formatLabels(alert?.spec.labels),
    duration: '2h',
    comment: '',
  })
  const seconds = readQuantity(form.duration, 'duration')
  const matchers = parseLabels(form.matchers)
  const save = () => {
    const ends = new Date(Date.now() + Number(seconds) * 1000).toISOString()
    return createObject('silence', project, `silence-${Date.now().toString(16).slice(-8)}`, {
      scope: alert?.spec.scope,
      matchers,
      ends,
      comment: form.comment,
    })
  }
  const flags = Object.entries(matchers).map(
    ([name, value]) => `--match ${shellQuote(`${name}=${value}`)}`,
  )
  return (
    <FormDialog
      title="Silence alerts"
      submit="Silence"
      onSubmit={save}
      onClose={onClose}
      disabled={!form.matchers || typeof seconds !== 'number'}
    >
      {(problem) => (
        <>
          <TextField
            label="Labels to match"
            data-autofocus=""
            placeholder="alertname=node-down, node=n2"
            hint="An alert must have all of them. * matches any text."
            {...bind('matchers', problem, 'spec.matchers')}
          />
          <TextField
            label="Duration"
            {...bind('duration')}
            error={typeof seconds === 'string' ? seconds : errorAt(problem, 'spec.ends')}
          />
          <TextField label="Comment" {...bind('comment', problem, 'spec.comment')} />
          <CommandLine
            text={['novacron alert silence', ...flags, `--for ${shellQuote(form.duration)}`].join(
              ' ',
            )}
          />
        </>
      )}
    </FormDialog>
  )
}
