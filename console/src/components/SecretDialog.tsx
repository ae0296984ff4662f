// Shows a new secret, which the server returns only once.
import type { ReactNode } from 'react'
import { CopyButton } from './Copy'
import { Dialog } from './Dialog'

interface Props {
  title: string
  secret: string
  onClose: () => void
  /** What to do with it. */
  children?: ReactNode
}

export function SecretDialog({ title, secret, onClose, children }: Props) {
  return (
    <Dialog title={title} onClose={onClose}>
      <p className="mb-3">Copy it now. It is shown only once. {children}</p>
      <div className="flex gap-2">
        <code className="min-w-0 flex-1 rounded-md bg-hover px-2.5 py-1.5 font-mono text-[13px] break-all">
          {secret}
        </code>
        <CopyButton text={secret} />
      </div>
    </Dialog>
  )
}
