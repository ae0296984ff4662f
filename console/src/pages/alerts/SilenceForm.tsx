// The form for a new silence.
import { useState } from 'react'
import { createObject } from '../../api/monitoring'
import type { Alert } from '../../api/types'
import { shellQuote } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { TextField } from '../../components/Field'
import { errorAt, FormDialog } from '../../components/FormDialog'
import { readQuantity } from '../../components/quantity'
import { formatLabels, parseLabels } from './alerts'

export function SilenceForm({ project, alert, onClose }: { project: string; alert?: Alert; onClose: () => void }) {
  const [form, setForm] = useState({ matchers: formatLabels(alert?.spec.labels), duration: '2h', comment: '' })
  const set = (change: Partial<typeof form>) => setForm({ ...form, ...change })
  const seconds = readQuantity(form.duration, 'duration')
  const matchers = parseLabels(form.matchers)
  const save = () => {
    const ends = new Date(Date.now() + Number(seconds) * 1000).toISOString()
    return createObject('silence', project, `silence-${Date.now().toString(16).slice(-8)}`, { scope: alert?.spec.scope, matchers, ends, comment: form.comment })
  }
  const flags = Object.entries(matchers).map(([name, value]) => `--match ${shellQuote(`${name}=${value}`)}`)
  return (
    <FormDialog title="Silence alerts" submit="Silence" onSubmit={save} onClose={onClose} disabled={!form.matchers || typeof seconds !== 'number'}>
      {(problem) => (
        <>
          <TextField
            label="Labels to match" data-autofocus="" placeholder="alertname=node-down, node=n2" hint="An alert must have all of them. * matches any text."
            value={form.matchers} error={errorAt(problem, 'spec.matchers')} onChange={(event) => set({ matchers: event.target.value })}
          />
          <TextField
            label="Duration" value={form.duration} error={typeof seconds === 'string' ? seconds : errorAt(problem, 'spec.ends')}
            onChange={(event) => set({ duration: event.target.value })}
          />
          <TextField label="Comment" value={form.comment} error={errorAt(problem, 'spec.comment')} onChange={(event) => set({ comment: event.target.value })} />
          <CommandLine text={['novacron alert silence', ...flags, `--for ${shellQuote(form.duration)}`].join(' ')} />
        </>
      )}
    </FormDialog>
  )
}
