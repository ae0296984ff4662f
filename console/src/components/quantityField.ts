// Reads a form's size or duration field when the form is submitted.
import { Problem } from '../api/client'
import { readQuantity, type Measure } from './quantity'

/** Returns `undefined` for an empty field. Throws a problem that names the API `field` for invalid input. */
export function quantityField(field: string, text: string, measure: Measure): number | undefined {
  if (!text.trim()) return undefined
  const value = readQuantity(text, measure)
  if (typeof value === 'string') throw new Problem({ status: 0, code: 'invalid', message: value, field })
  return value
}
