// The VMs on a node, across all projects.
import type { Node } from '../../api/types'
import { useAllProjects } from '../../api/allProjects'
import { useProject } from '../../app/project'
import { Loaded } from '../../components/Page'
import { CompactVmList } from '../vms/CompactVmList'

export function NodeVms({ node }: { node: Node }) {
  const { name } = node.meta
  const project = useProject()
  return (
    <Loaded query={useAllProjects('vm', project)}>
      {(vms) => {
        const here = vms.filter((vm) => vm.status.placement?.node === name)
        return here.length > 0 ? (
          <CompactVmList vms={here} beside={project} />
        ) : (
          <p className="text-dim">No VMs on this node.</p>
        )
      }}
    </Loaded>
  )
}
