// The scope of a role grant: the system, an organization or a project.
import type { GrantSpec } from '../../api/types'

type Place = Pick<GrantSpec, 'organization' | 'project'>

/** `project acme:web` */
export function placeOf({ spec }: { spec: Place }): string {
  if (spec.project) return `project ${spec.project}`
  return spec.organization ? `organization ${spec.organization}` : 'the whole system'
}

/** Parses a form value: `project acme:web`, `organization acme` or `system`. */
export function readPlace(text: string): Place {
  const [kind, name] = text.split(' ')
  return kind === 'project' ? { project: name } : kind === 'organization' ? { organization: name } : {}
}
