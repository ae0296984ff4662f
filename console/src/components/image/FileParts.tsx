// The file picker and progress bar for uploads.
import { useId } from 'react'
import type { UploadState } from '../../api/upload'
import { bytes, percent } from '../format'
import { asOneFile } from './archive'

interface Props {
  hint: string
  onFile: (file: File | undefined) => void
}

export function FileField({ hint, onFile }: Props) {
  const id = useId()
  return (
    <div>
      <label className="mb-1 block font-medium" htmlFor={id}>
        File
      </label>
      <input
        id={id}
        type="file"
        data-autofocus=""
        className="block w-full"
        multiple
        aria-describedby={`${id}-note`}
        onChange={(event) => onFile(asOneFile(Array.from(event.target.files ?? [])))}
      />
      <p id={`${id}-note`} className="mt-1 text-xs text-dim">
        {hint}
      </p>
    </div>
  )
}

export function UploadProgress({ sending, total }: { sending: UploadState; total: number }) {
  const share = percent(sending.sent, total)
  return (
    <div className="space-y-1">
      <div
        className="h-1.5 w-full overflow-hidden rounded-full bg-line"
        role="progressbar"
        aria-label="Sent"
        aria-valuenow={share}
        aria-valuemin={0}
        aria-valuemax={100}
      >
        <div className="h-full bg-accent" style={{ width: `${share}%` }} />
      </div>
      <p role="status" className="text-dim">
        {bytes(sending.sent)} of {bytes(total)} sent ({share} %)
        {sending.broken && ` – ${sending.broken}; retrying automatically`}
      </p>
    </div>
  )
}
