// A node's spec and labels as YAML.
import { patchObject } from '../../api/objects'
import type { Node, NodePatch } from '../../api/types'
import { SpecTab } from '../../components/spec/SpecTab'

export function NodeSpec({ node }: { node: Node }) {
  return (
    <SpecTab
      kind="node"
      object={node}
      command={`novacron node edit ${node.meta.name}`}
      save={(base, patch) => patchObject('node', base, patch as NodePatch)}
    />
  )
}
