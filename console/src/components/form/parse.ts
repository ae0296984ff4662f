// Reads the text of form fields when the form is submitted. Invalid text throws a problem that names the API field.
import { Problem } from '../../api/client'
import { readQuantity, type Measure } from '../quantity'

/** A client-side validation error, which is shown at its field like one from the server. */
export function validationError(field: string, message: string, hint?: string): Problem {
  return new Problem({ status: 0, code: 'invalid', message, field, hint })
}

/** Takes the result of a parser that returns a message for invalid text. */
export function requireParsed<T>(field: string, result: T | string): T {
  if (typeof result === 'string') throw validationError(field, result)
  return result
}

/** Splits a list that is separated by spaces or commas. */
export const splitList = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean)

/** Reads a size in bytes or a duration in seconds. Returns `undefined` for an empty field. */
export function quantityField(field: string, text: string, measure: Measure): number | undefined {
  if (!text.trim()) return undefined
  return requireParsed(field, readQuantity(text, measure))
}

/** Returns `undefined` for an empty field. */
export function numberField(field: string, text: string): number | undefined {
  if (!text.trim()) return undefined
  const value = Number(text.trim().replace(/%$/, ''))
  if (!Number.isFinite(value)) throw validationError(field, `"${text}" is not a number`)
  return value
}

export function requiredNumberField(field: string, text: string): number {
  const value = numberField(field, text)
  if (value === undefined) throw validationError(field, 'enter a number')
  return value
}

/** Reads a duration in seconds. */
export function requiredDurationField(field: string, text: string): number {
  const value = quantityField(field, text, 'duration')
  if (value === undefined) throw validationError(field, 'enter a duration, such as 0s or 5m')
  return value
}

/** Returns `undefined` for an empty field. */
export function wholeNumberField(field: string, text: string): number | undefined {
  if (!/^\d*$/.test(text.trim())) throw validationError(field, `"${text}" is not a whole number`)
  return numberField(field, text)
}

export const pairsText = (pairs: [string, string][]): string =>
  pairs.map((pair) => pair.join('=')).join(', ')

/** Parses `a=b, c=d`. */
export function readPairs(field: string, text: string): [string, string][] {
  return splitList(text.replace(/\s*=\s*/g, '=')).map((item) => {
    const [key, value, ...rest] = item.split('=')
    if (!key || value === undefined || rest.length > 0)
      throw validationError(field, `"${item}" needs one equals sign between two names`)
    return [key, value]
  })
}

/** Validation errors by API field name. */
export type FieldErrors = Partial<Record<string, string>>

/** The value of a `datetime-local` field as a timestamp; empty if it has none. */
export function timestamp(text: string): string {
  const time = Date.parse(text)
  return Number.isNaN(time) ? '' : new Date(time).toISOString()
}
