// The visible items of the inventory tree, in order. VMs are fetched only once a branch is expanded.
import { useAllProjects } from '../../api/allProjects'
import { useList, useSystemRole } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { useProject } from '../../app/project'
import type { Query } from '../../components/Page'
import { nodeState, vmState } from '../../components/state'
import { branches, type Branch, type Grouping } from './tree'

interface TreeNode {
  /** The path from the root, such as `node/n1`. */
  id: string
  label: string
  to?: string
  state?: string
  retry?: () => unknown
  children?: () => TreeNode[]
}

export interface TreeItem extends TreeNode {
  level: number
  position: number
  siblings: number
  /** Undefined for a leaf. */
  isExpanded?: boolean
}

export function useTreeItems(expanded: string[]): TreeItem[] {
  const roots: Grouping[] = useSystemRole() ? ['node', 'project'] : ['project']
  const lists = { node: useList('node', ''), project: useList('project', '') }
  const namesOf = (root: Grouping) => lists[root].data?.items.map(({ meta }) => meta.name) ?? []

  // A node may have VMs of any project.
  const showsNode = expanded.includes('node') && expanded.some((id) => id.startsWith('node/'))
  const projects = namesOf('project').filter(
    (name) => showsNode || expanded.includes(`project/${name}`),
  )
  const vms = useAllProjects('vm', useProject(), projects)

  const branchNode = (root: Grouping, { name, vms: members }: Branch): TreeNode => {
    const id = `${root}/${name}`
    const children = () =>
      members.length > 0 ? members.map((vm) => vmNode(id, vm)) : [statusNode(id, vms)]
    if (root === 'project') return { id, label: name, to: `/p/${name}/vms`, children }
    if (!name) return { id, label: 'No node', children }

    const node = lists.node.data?.items.find(({ meta }) => meta.name === name)
    return { id, label: name, to: `/nodes/${name}`, state: node && nodeState(node), children }
  }
  const rootNode = (root: Grouping): TreeNode => ({
    id: root,
    label: `By ${root}`,
    children: () =>
      lists[root].data
        ? branches(vms.data ?? [], root, namesOf(root)).map((branch) => branchNode(root, branch))
        : [statusNode(root, lists[root])],
  })
  return flatten(roots.map(rootNode), expanded, 1)
}

function vmNode(parent: string, vm: Vm): TreeNode {
  const { name, uid } = vm.meta
  return {
    id: `${parent}/${uid}`,
    label: name,
    to: `/p/${projectOf(vm)}/vms/${name}`,
    state: vmState(vm),
  }
}

/** Says why a branch has no children. */
function statusNode(parent: string, query: Query<unknown>): TreeNode {
  const id = `${parent}/:status`
  if (query.error) return { id, label: 'Not loaded. Retry', state: 'failed', retry: query.refetch }
  return { id, label: query.data ? 'No VMs' : 'Loading …' }
}

function flatten(nodes: TreeNode[], expanded: string[], level: number): TreeItem[] {
  return nodes.flatMap((node, index) => {
    const isExpanded = node.children && expanded.includes(node.id)
    const item = { ...node, level, position: index + 1, siblings: nodes.length, isExpanded }
    const children = expanded.includes(node.id) ? (node.children?.() ?? []) : []
    return [item, ...flatten(children, expanded, level + 1)]
  })
}
