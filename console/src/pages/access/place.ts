// Where a role counts: on the whole system, in an organization, in a project.
import type { GrantSpec } from '../../api/types'

type Place = Pick<GrantSpec, 'organization' | 'project'>

/** `project acme:web` */
export function placeOf({ spec }: { spec: Place }): string {
  if (spec.project) return `project ${spec.project}`
  return spec.organization ? `organization ${spec.organization}` : 'the whole system'
}

/** The same as it stands in a form: `project acme:web`, `organization acme`, `system`. */
export function readPlace(text: string): Place {
  const [kind, name] = text.split(' ')
  return kind === 'project' ? { project: name } : kind === 'organization' ? { organization: name } : {}
}
