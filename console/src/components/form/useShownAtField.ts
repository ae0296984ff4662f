// Moves the focus to the field that shows a form's error.
import { useLayoutEffect, useState, type RefObject } from 'react'
import type { Problem } from '../../api/client'

/** Returns whether a field of the form shows the problem. If none does, the form must show it. */
export function useShownAtField(
  form: RefObject<HTMLElement | null>,
  problem: Problem | undefined,
): boolean {
  const [shown, setShown] = useState<Problem>()
  useLayoutEffect(() => {
    const field = form.current?.querySelector<HTMLElement>('[aria-invalid=true], [data-invalid]')
    if (!problem?.field || !field) return
    field.closest('details')?.setAttribute('open', '')
    field.focus()
    setShown(problem)
  }, [form, problem])
  return problem !== undefined && shown === problem
}
