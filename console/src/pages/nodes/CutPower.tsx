// Confirms cutting the power of a node's machine.
import { useState } from 'react'
import { startVerb } from '../../api/objects'
import type { Bmc } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { FormDialog } from '../../components/form/FormDialog'

export function CutPower({
  bmc,
  action,
  onClose,
}: {
  bmc: Bmc
  action: 'off' | 'cycle'
  onClose: () => void
}) {
  const [force, setForce] = useState(false)
  const { name } = bmc.meta
  const label = action === 'off' ? 'Power off' : 'Power-cycle'
  return (
    <FormDialog
      title={`${label} ${name}?`}
      submit={label}
      danger
      onSubmit={() => startVerb('bmc', bmc, `power-${action}`, { force })}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            The BMC cuts the power without a shutdown.{' '}
            {bmc.status.verified_at
              ? 'If the node is lost, it is then fenced, and its VMs restart on other nodes.'
              : 'It has never reported “on” while the node was responding, so it may belong to another machine, and the node is not fenced.'}
          </p>
          <Checkbox
            multiline
            label="Also if the node is not lost and runs guests, which lose their unsaved data"
            checked={force}
            onChange={setForce}
          />
          <CommandLine
            text={commandLine(['node', 'power', action, name], [['force', force]])}
            stacked
          />
        </>
      )}
    </FormDialog>
  )
}
