// The options of a rolling update of the hosts, with the server's dry run.
import { startUpdate, useUpdateDryRun, type UpdateRequest } from '../../api/hosts'
import type { Schemas } from '../../api/requestTypes'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import type { Choice } from '../../components/form/choices'
import { SelectField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { Loaded } from '../../components/Page'
import { UpdateDryRun } from './UpdateDryRun'

const REBOOT_POLICIES: Choice<Schemas['RebootPolicy']>[] = [
  { value: 'never', label: 'Never: guests stay where they are' },
  { value: 'if_needed', label: 'If needed: after the update, drain and reboot' },
  { value: 'always', label: 'Always: drain, update and reboot' },
]
const DEFAULTS: UpdateRequest = { reboot: 'never', stop: false, allow_quorum_loss: false }

function commandOf({ reboot, stop, allow_quorum_loss }: UpdateRequest): string {
  return commandLine(
    ['cluster', 'update'],
    [
      ['reboot', reboot === 'always'],
      ['reboot-if-needed', reboot === 'if_needed'],
      ['stop', stop],
      ['allow-quorum-loss', allow_quorum_loss],
    ],
  )
}

interface Props {
  /** Receives the name of the task. */
  onStarted: (task: string) => void
  onClose: () => void
}

export function UpdateHosts({ onStarted, onClose }: Props) {
  const { values, set, bind } = useForm(DEFAULTS)
  const reboots = values.reboot !== 'never'
  const options = reboots ? values : DEFAULTS
  const dryRun = useUpdateDryRun(options)
  const submit = async () => onStarted((await startUpdate(options)).meta.name)
  return (
    <FormDialog
      title="Update hosts"
      submit="Start the update"
      onSubmit={submit}
      onClose={onClose}
      disabled={dryRun.data?.problems.length !== 0}
      wide
    >
      {(problem) => (
        <>
          <p>One node at a time runs its update command. The first failure ends the update.</p>
          <SelectField
            label="Reboot"
            data-autofocus=""
            options={REBOOT_POLICIES}
            {...bind('reboot', problem, 'reboot')}
          />
          {reboots && (
            <>
              <Checkbox
                multiline
                label="Stop VMs that cannot migrate, and start them after their node’s reboot"
                checked={values.stop}
                onChange={(stop) => set({ stop })}
              />
              <Checkbox
                multiline
                label="Allow quorum loss: reboot a voter although the cluster has no quorum without it. HA guests may be stopped"
                checked={values.allow_quorum_loss}
                onChange={(allow_quorum_loss) => set({ allow_quorum_loss })}
              />
            </>
          )}
          <Loaded query={dryRun} rows={3}>
            {(plan) => <UpdateDryRun plan={plan} options={options} />}
          </Loaded>
          <CommandLine text={commandOf(options)} />
        </>
      )}
    </FormDialog>
  )
}
