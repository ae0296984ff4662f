// The one-time link to set a password, and the password reset confirmation.
import { useState } from 'react'
import { resetPassword } from '../../api/actions'
import type { User } from '../../api/types'
import { CopyButton } from '../../components/Copy'
import { Dialog } from '../../components/Dialog'
import { FormDialog } from '../../components/FormDialog'

export function Invitation({ name, url, onClose }: { name: string; url: string; onClose: () => void }) {
  return (
    <Dialog title={`A link for ${name}`} onClose={onClose}>
      <p className="mb-3">Whoever opens it chooses the password of {name}, once, within three days. Send it to nobody else; it is shown this once.</p>
      <div className="flex gap-2">
        <code className="min-w-0 flex-1 rounded-md bg-hover px-2.5 py-1.5 font-mono text-[13px] break-all">{url}</code>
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
    <FormDialog title={`Reset the password of ${name}`} submit="Reset" danger stays onSubmit={async () => setUrl((await resetPassword(name, factor)).url)} onClose={onClose}>
      {() => (
        <>
          <p>The present password and all sessions end. You get a link with which another one is chosen.</p>
          {user.status.second_factor && (
            <label className="flex items-center gap-2">
              <input type="checkbox" className="size-4 accent-accent" checked={factor} onChange={(event) => setFactor(event.target.checked)} />
              Forget the second factor, too
            </label>
          )}
        </>
      )}
    </FormDialog>
  )
}
