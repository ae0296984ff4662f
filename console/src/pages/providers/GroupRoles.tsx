// Grants and revokes the roles of a provider's groups. Both replace the whole list and fail on a concurrent change.
import { useState } from 'react'
import { patchSpec } from '../../api/objects'
import type { GroupRole, Provider } from '../../api/types'
import { useProject } from '../../app/project'
import { RoleFields } from '../../components/access/RoleFields'
import { parseScope, scopeLabel } from '../../components/access/scope'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'

interface Props {
  provider: Provider
  onClose: () => void
}

/** `ops: admin in project team` */
export const called = (spec: GroupRole) => `${spec.group}: ${spec.role} in ${scopeLabel({ spec })}`

const without = ({ spec }: Provider, given: GroupRole) =>
  spec.roles.filter((other) => called(other) !== called(given))

export function GrantGroupRole({ provider, onClose }: Props) {
  const project = useProject()
  const { organization } = provider.spec
  const [group, setGroup] = useState('')
  const [choice, setChoice] = useState({
    role: 'member',
    place: organization ? `organization ${organization}` : `project ${project}`,
  })
  const given = { group, role: choice.role, ...parseScope(choice.place) }
  const submit = () =>
    patchSpec('provider', provider, { roles: [...without(provider, given), given] })
  return (
    <FormDialog
      title="Grant a role to a group"
      submit="Grant"
      onSubmit={submit}
      onClose={onClose}
      disabled={!group}
    >
      {() => (
        <>
          <TextField
            label="Group"
            data-autofocus=""
            value={group}
            hint={`The provider’s group name${provider.spec.ldap ? ' or DN' : ''}, or * for all its users. Applies from their next sign-in`}
            onChange={(event) => setGroup(event.target.value)}
          />
          <RoleFields value={choice} onChange={setChoice} />
        </>
      )}
    </FormDialog>
  )
}

export function RevokeGroupRole({ provider, given, onClose }: Props & { given: GroupRole }) {
  return (
    <FormDialog
      title={`Revoke ${called(given)}?`}
      submit="Revoke"
      danger
      onSubmit={() => patchSpec('provider', provider, { roles: without(provider, given) })}
      onClose={onClose}
    >
      {() => (
        <p>
          The group’s users lose this role immediately. Users left without a role also lose their
          sessions and tokens.
        </p>
      )}
    </FormDialog>
  )
}
