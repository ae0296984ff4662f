import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import { readQuantity, type Measure } from './quantity'

interface Case {
  text: string
  as: Measure
  value?: number
  error?: string
}

const cases = JSON.parse(
  readFileSync(resolve(import.meta.dirname, '../../../crates/model/src/units/cases.json'), 'utf8'),
) as Case[]

test.each(cases)(
  '$text as $as is read as the server reads it',
  ({ text, as: measure, value, error }) => {
    if (error === undefined) expect(readQuantity(text, measure)).toBe(value)
    else expect(readQuantity(text, measure)).toContain(error)
  },
)
