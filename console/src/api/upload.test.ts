import { expect, test } from 'vitest'
import { Problem } from './client'
import { isRetryable } from './upload'

const problem = (code: string, status = 0, field?: string) =>
  new Problem({ status, code, message: 'x', field })

test('an upload retries only after temporary errors', () => {
  expect(isRetryable(problem('unreachable'))).toBe(true)
  expect(isRetryable(problem('unavailable', 503))).toBe(true)
  expect(isRetryable(problem('http_502', 502))).toBe(true)
  expect(isRetryable(problem('conflict', 409, 'Upload-Offset'))).toBe(true)
  expect(isRetryable(problem('conflict', 409))).toBe(false)
  expect(isRetryable(problem('storage_full', 507))).toBe(false)
  expect(isRetryable(problem('invalid', 422, 'spec.sha256'))).toBe(false)
  expect(isRetryable(problem('http_413', 413))).toBe(false)
})
