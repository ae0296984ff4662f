// The state of a form, and the props that connect its fields to that state and to the server's errors.
import { useState, type ChangeEvent } from 'react'
import type { Problem } from '../../api/client'
import { errorAt } from './FormDialog'

interface Binding {
  value: string
  error: string | undefined
  onChange: (event: ChangeEvent<HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement>) => void
}

/** Includes enumerations: the options of their select field must be values of the enumeration. */
type TextKey<T> = { [K in keyof T]: T[K] extends string ? K : never }[keyof T]

export interface Form<T> {
  values: T
  set: (change: Partial<T>) => void
  /** The props of a text or select field, with the server's error about the API `fields`. */
  bind: (key: TextKey<T>, problem?: Problem, ...fields: string[]) => Binding
}

export function useForm<T extends object>(initial: T): Form<T> {
  const [values, setValues] = useState(initial)
  return {
    values,
    set: (change) => setValues((before) => ({ ...before, ...change })),
    bind: (key, problem, ...fields) => ({
      value: values[key] as string,
      error: errorAt(problem, ...fields),
      onChange: ({ target: { value } }) => setValues((before) => ({ ...before, [key]: value })),
    }),
  }
}

/** Binds the fields of one row of a list. `path` is the row's API field, such as `spec.rules[0]`. */
export function bindRow<T>(
  row: T,
  set: (change: Partial<T>) => void,
  problem: Problem | undefined,
  path: string,
) {
  return (key: TextKey<T> & string, field: string = key): Binding => ({
    value: row[key] as string,
    error: errorAt(problem, `${path}.${field}`),
    onChange: ({ target: { value } }) => set({ [key]: value } as Partial<T>),
  })
}
