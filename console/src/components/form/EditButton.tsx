// The button in a list row that opens its form.
import { Pencil } from 'lucide-react'

export function EditButton({ name, onClick }: { name: string; onClick: () => void }) {
  return (
    <button
      type="button"
      className="btn btn-quiet btn-icon h-7 w-7"
      aria-label={`Edit ${name}`}
      title={`Edit ${name}`}
      onClick={onClick}
    >
      <Pencil size={14} aria-hidden="true" />
    </button>
  )
}
