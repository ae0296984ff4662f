// Confirms stopping all guests of a node, across all projects.
import { useState } from 'react'
import { stopGuests } from '../../api/actions'
import type { Node } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { FormDialog } from '../../components/form/FormDialog'
import { count } from '../../components/format'
import { notify } from '../../components/notices'

export function StopGuests({ node, onClose }: { node: Node; onClose: () => void }) {
  const [force, setForce] = useState(false)
  const { name } = node.meta
  const submit = async () => {
    await stopGuests(node, { force })
    notify({ tone: 'ok', title: `Stopping all guests on ${name}` })
  }
  return (
    <FormDialog
      title={`Stop all guests on ${name}?`}
      submit="Shut down"
      danger
      onSubmit={submit}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            This stops the guests of all projects ({count(node.status.allocated.vms, 'VM')} placed
            here). No guest starts on {name} until the host reboots or you start them. The VMs’
            desired state does not change.
          </p>
          <Checkbox
            multiline
            label="Force off guests that exceed their shutdown timeout; unsaved data is lost. Otherwise they keep running."
            checked={force}
            onChange={setForce}
          />
          <CommandLine
            text={`novacron node stop-guests ${name}${force ? ' --force' : ''}`}
            stacked
          />
        </>
      )}
    </FormDialog>
  )
}
