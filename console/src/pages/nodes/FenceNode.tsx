// Asks the operator to confirm that a lost node is powered off.
import { useState } from 'react'
import { fenceNode } from '../../api/actions'
import type { Node } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { FormDialog } from '../../components/FormDialog'
import { notify } from '../../components/notices'

export function FenceNode({ node, onClose }: { node: Node; onClose: () => void }) {
  const [off, setOff] = useState(false)
  const { name } = node.meta
  const submit = async () => {
    await fenceNode(node)
    notify({ tone: 'ok', title: `${name} is fenced`, text: 'Its VMs need not wait for it.' })
  }
  return (
    <FormDialog title={`Fence ${name}?`} submit="Fence" danger disabled={!off} onSubmit={submit} onClose={onClose}>
      {() => (
        <>
          <p>
            Its VMs start on other nodes, whatever they say about failover, if their disks are on shared pools. <strong>If the machine runs still, they run twice, and that destroys their disks.</strong>
          </p>
          <label className="flex items-start gap-2">
            <input type="checkbox" className="mt-0.5 size-4 accent-accent" checked={off} onChange={(event) => setOff(event.target.checked)} />
            <span>The machine is off: I have seen it, or cut its power.</span>
          </label>
          <CommandLine text={`novacron node fence ${name}`} stacked />
        </>
      )}
    </FormDialog>
  )
}
