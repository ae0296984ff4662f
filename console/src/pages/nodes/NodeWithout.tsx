// A dry run that shows where the node's VMs would go if it failed.
import type { Node } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { Loaded, Panel } from '../../components/Page'
import { sentence } from '../../components/Problem'
import { RehearsedVms, useRehearsal } from './Rehearsed'

export function NodeWithout({ node }: { node: Node }) {
  return (
    <Loaded query={useRehearsal(node, 'down')}>
      {(rehearsal) => (
        <Panel title={sentence(rehearsal.summary)}>
          <RehearsedVms vms={rehearsal.vms} label="VMs without this node" />
          <CommandLine text={`novacron what-if node-down ${node.meta.name}`} />
        </Panel>
      )}
    </Loaded>
  )
}
