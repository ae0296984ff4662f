// Asks the operator to confirm that a lost node is powered off.
import { useState } from 'react'
import { fenceNode } from '../../api/actions'
import type { Node } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { FormDialog } from '../../components/form/FormDialog'
import { notify } from '../../components/notices'

export function FenceNode({ node, onClose }: { node: Node; onClose: () => void }) {
  const [off, setOff] = useState(false)
  const { name } = node.meta
  const submit = async () => {
    await fenceNode(node)
    notify({
      tone: 'ok',
      title: `${name} is fenced`,
      text: 'Its VMs can now restart on other nodes.',
    })
  }
  return (
    <FormDialog
      title={`Fence ${name}?`}
      submit="Fence"
      danger
      disabled={!off}
      onSubmit={submit}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            VMs with disks on shared pools restart on other nodes, regardless of their high
            availability setting.{' '}
            <strong>
              If the machine is still running, they will run twice and corrupt their disks.
            </strong>
          </p>
          <Checkbox
            multiline
            label="I have confirmed that the machine is powered off."
            checked={off}
            onChange={setOff}
          />
          <CommandLine text={`novacron node fence ${name}`} stacked />
        </>
      )}
    </FormDialog>
  )
}
