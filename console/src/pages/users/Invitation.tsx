// The one-time link to set a password, and the password reset confirmation.
import { useState } from 'react'
import { resetPassword } from '../../api/actions'
import type { User } from '../../api/types'
import { CopyButton } from '../../components/Copy'
import { Dialog } from '../../components/Dialog'
import { Checkbox } from '../../components/form/Checkbox'
import { FormDialog } from '../../components/form/FormDialog'

export function Invitation({
  name,
  url,
  onClose,
}: {
  name: string
  url: string
  onClose: () => void
}) {
  return (
    <Dialog title={`Password link for ${name}`} onClose={onClose}>
      <p className="mb-3">
        Anyone with this link can set the password of {name}, so send it only to them. It works
        once, expires in three days, and is not shown again.
      </p>
      <div className="flex gap-2">
        <code className="min-w-0 flex-1 rounded-md bg-hover px-2.5 py-1.5 font-mono text-[13px] break-all">
          {url}
        </code>
        <CopyButton text={url} />
      </div>
    </Dialog>
  )
}

export function ResetPassword({ user, onClose }: { user: User; onClose: () => void }) {
  const { name } = user.meta
  const [factor, setFactor] = useState(false)
  const [url, setUrl] = useState<string>()
  if (url) return <Invitation name={name} url={url} onClose={onClose} />
  return (
    <FormDialog
      title={`Reset the password of ${name}`}
      submit="Reset"
      danger
      stays
      onSubmit={async () => setUrl((await resetPassword(name, factor)).url)}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            This revokes the current password and all sessions, and creates a link to set a new
            password.
          </p>
          {user.status.second_factor && (
            <Checkbox
              label="Also reset two-factor authentication"
              checked={factor}
              onChange={setFactor}
            />
          )}
        </>
      )}
    </FormDialog>
  )
}

/** For a user of a directory, who has no password here. */
export function ResetSecondFactor({ user, onClose }: { user: User; onClose: () => void }) {
  const { name } = user.meta
  return (
    <FormDialog
      title={`Reset two-factor authentication of ${name}`}
      submit="Reset"
      danger
      onSubmit={() => resetPassword(name, true)}
      onClose={onClose}
    >
      {() => <p>This removes the second factor, and revokes all sessions and tokens.</p>}
    </FormDialog>
  )
}
