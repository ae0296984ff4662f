// The scope of a role grant: the system, an organization or a project.
import type { GrantSpec } from '../../api/types'

type Scope = Pick<GrantSpec, 'organization' | 'project'>

/** `project acme:web` */
export function scopeLabel({ spec }: { spec: Scope }): string {
  if (spec.project) return `project ${spec.project}`
  return spec.organization ? `organization ${spec.organization}` : 'the whole system'
}

/** Parses a form value: `project acme:web`, `organization acme` or `system`. */
export function parseScope(text: string): Scope {
  const [kind, name] = text.split(' ')
  return kind === 'project'
    ? { project: name }
    : kind === 'organization'
      ? { organization: name }
      : {}
}
