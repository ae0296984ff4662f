// A form in a dialog. It prevents double submission and shows server errors at their fields.
import { useId, useState, type ReactNode } from 'react'
import { asProblem, type Problem } from '../../api/client'
import { Dialog } from '../Dialog'
import { ProblemBox } from '../Problem'

interface Props {
  title: string
  submit: string
  onSubmit: () => Promise<unknown>
  onClose: () => void
  /** Receives the last error so that it can be shown at its field. */
  children: (problem: Problem | undefined) => ReactNode
  disabled?: boolean
  /** The action is destructive: the focus starts on Cancel. */
  danger?: boolean
  /** Keeps the dialog open after a successful submit. */
  stays?: boolean
}

export function FormDialog({
  title,
  submit,
  onSubmit,
  onClose,
  children,
  disabled,
  danger,
  stays,
}: Props) {
  const id = useId()
  const [problem, setProblem] = useState<Problem>()
  const [busy, setBusy] = useState(false)
  const send = async () => {
    setBusy(true)
    setProblem(undefined)
    try {
      await onSubmit()
      if (!stays) onClose()
    } catch (error) {
      setProblem(asProblem(error))
    } finally {
      setBusy(false)
    }
  }
  return (
    <Dialog
      title={title}
      onClose={onClose}
      footer={
        <>
          <button
            type="button"
            className="btn"
            data-autofocus={danger ? '' : undefined}
            onClick={onClose}
          >
            Cancel
          </button>
          <button
            type="submit"
            form={id}
            className={`btn ${danger ? 'btn-danger' : 'btn-primary'}`}
            disabled={busy || disabled}
          >
            {submit}
          </button>
        </>
      }
    >
      <form
        id={id}
        className="space-y-4"
        noValidate
        onSubmit={(event) => {
          event.preventDefault()
          void send()
        }}
      >
        {problem && <ProblemBox error={problem} compact />}
        {children(problem)}
      </form>
    </Dialog>
  )
}

/** The message of a problem when it is about one of these fields. */
export function errorAt(problem: Problem | undefined, ...fields: string[]): string | undefined {
  return problem?.field &&
    fields.some((field) => problem.field === field || problem.field?.startsWith(`${field}.`))
    ? problem.message
    : undefined
}
