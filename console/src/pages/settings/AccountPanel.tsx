// The signed-in user's password and two-factor authentication.
import { useState } from 'react'
import type { Account } from '../../api/types'
import { dateTime } from '../../components/format'
import { Facts, Panel } from '../../components/Page'
import { ChangePassword } from './ChangePassword'
import { AddSecondFactor, RemoveSecondFactor } from './SecondFactor'

export function AccountPanel({ account }: { account: Account }) {
  const [open, setOpen] = useState<'password' | 'factor'>()
  const close = () => setOpen(undefined)
  const since = account.second_factor
  const name = account.full_name ? `${account.name} (${account.full_name})` : account.name
  if (account.provider)
    return (
      <Panel title="Your account">
        <Facts facts={[['Name', name], ['Provider', account.provider]]} />
        <p className="mt-4 text-dim">Your password and second factor are the provider’s.</p>
      </Panel>
    )
  return (
    <Panel title="Your account">
      <Facts
        facts={[
          ['Name', name],
          ['Second factor', since ? `since ${dateTime(since)}, ${account.recovery_codes} recovery codes left` : 'none'],
        ]}
      />
      <div className="mt-4 flex flex-wrap gap-2">
        <button type="button" className="btn" onClick={() => setOpen('password')}>
          Change the password
        </button>
        <button type="button" className="btn" onClick={() => setOpen('factor')}>
          {since ? 'Remove the second factor' : 'Add a second factor'}
        </button>
      </div>
      {open === 'password' && <ChangePassword onClose={close} />}
      {open === 'factor' && (since ? <RemoveSecondFactor onClose={close} /> : <AddSecondFactor onClose={close} />)}
    </Panel>
  )
}
