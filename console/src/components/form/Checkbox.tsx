// A checkbox with its label.

interface Props {
  label: string
  checked: boolean
  onChange: (checked: boolean) => void
  /** Aligns the box with the first line of a label that wraps. */
  multiline?: boolean
  /** Positions the field in its container. */
  className?: string
}

export function Checkbox({ label, checked, onChange, multiline, className = '' }: Props) {
  return (
    <label className={`flex gap-2 ${multiline ? 'items-start' : 'items-center'} ${className}`}>
      <input
        type="checkbox"
        className={`size-4 shrink-0 accent-accent ${multiline ? 'mt-0.5' : ''}`}
        checked={checked}
        onChange={(event) => onChange(event.target.checked)}
      />
      {label}
    </label>
  )
}
