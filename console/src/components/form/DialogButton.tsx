// A button that opens a dialog.
import { useState, type ReactNode } from 'react'

export function DialogButton({
  label,
  className = 'btn',
  disabled,
  children,
}: {
  label: string
  className?: string
  disabled?: boolean
  children: (close: () => void) => ReactNode
}) {
  const [open, setOpen] = useState(false)
  return (
    <>
      <button type="button" className={className} disabled={disabled} onClick={() => setOpen(true)}>
        {label}
      </button>
      {open && children(() => setOpen(false))}
    </>
  )
}
