// Confirms the shutdown of all guests and hosts with a typed phrase.
import { useState } from 'react'
import { shutDownCluster } from '../../api/hosts'
import { CommandLine } from '../../components/Copy'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'

const PHRASE = 'shut down'

interface Props {
  /** Receives the name of the task. */
  onStarted: (task: string) => void
  onClose: () => void
}

export function ShutDownCluster({ onStarted, onClose }: Props) {
  const [typed, setTyped] = useState('')
  const submit = async () => onStarted((await shutDownCluster()).meta.name)
  return (
    <FormDialog
      title="Shut down the cluster?"
      submit="Shut down"
      danger
      onSubmit={submit}
      onClose={onClose}
      disabled={typed.trim() !== PHRASE}
    >
      {() => (
        <>
          <p>
            The guests of all projects shut down, in reverse start order. A guest that takes longer
            than 60 seconds is powered off. Then all hosts power off, and the guests start again
            when their hosts boot.
          </p>
          <p className="text-warn">
            The shutdown cannot be cancelled. The console stops with the hosts, so you need another
            way to power them on.
          </p>
          <TextField
            label={`Type “${PHRASE}” to confirm`}
            value={typed}
            onChange={(event) => setTyped(event.target.value)}
          />
          <CommandLine text="novacron cluster shutdown" stacked />
        </>
      )}
    </FormDialog>
  )
}
