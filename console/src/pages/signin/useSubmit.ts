// Submit state for a form: whether it is busy, and its last error.
import { useState } from 'react'
import { asProblem, type Problem } from '../../api/client'

export function useSubmit(send: () => Promise<void>) {
  const [problem, setProblem] = useState<Problem>()
  const [busy, setBusy] = useState(false)
  const submit = (event: React.SyntheticEvent) => {
    event.preventDefault()
    setBusy(true)
    setProblem(undefined)
    send()
      .catch((error: unknown) => setProblem(asProblem(error)))
      .finally(() => setBusy(false))
  }
  return { problem, busy, submit }
}
