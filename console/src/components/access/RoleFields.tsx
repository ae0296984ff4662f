// The role and scope fields of a grant.
import type { Problem } from '../../api/client'
import { useList, useSystemRole } from '../../api/queries'
import { SelectField } from '../form/Field'
import { errorAt } from '../form/FormDialog'

interface Choice {
  role: string
  /** In the format that `parseScope` parses. */
  place: string
}

export function RoleFields({
  value: { role, place },
  onChange,
  problem,
}: {
  value: Choice
  onChange: (choice: Choice) => void
  problem?: Problem
}) {
  const names = (kind: 'project' | 'organization', items: { meta: { name: string } }[] = []) =>
    items.map((item) => `${kind} ${item.meta.name}`).sort()
  const projects = names('project', useList('project', '').data?.items)
  const organizations = names('organization', useList('organization', '').data?.items)
  const roles = useList('role', '').data?.items ?? []
  const scopes = [...projects, ...organizations, ...(useSystemRole() ? ['system'] : [])]
  const described = roles.find((item) => item.meta.name === role)?.spec.description
  return (
    <>
      <SelectField
        label="Role"
        value={role}
        hint={described}
        error={errorAt(problem, 'spec.role')}
        onChange={(event) => onChange({ role: event.target.value, place })}
        options={roles.map(({ meta: { name } }) => ({ value: name, label: name }))}
      />
      <SelectField
        label="Scope"
        value={place}
        error={errorAt(problem, 'spec.project')}
        onChange={(event) => onChange({ role, place: event.target.value })}
        options={scopes.map((value) => ({
          value,
          label: value === 'system' ? 'the whole system' : value,
        }))}
      />
    </>
  )
}
