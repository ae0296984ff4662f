// Tests for the usage report's query.
import { expect, test } from 'vitest'
import { reportPath } from './report'

test('the end date is inclusive, and empty parameters are omitted', () => {
  expect(decodeURIComponent(reportPath('acme:web', 'day', '2028-02-01', '2028-02-29'))).toBe(
    '/v1/projects/acme:web/usage?by=day&since=2028-02-01T00:00:00.000Z&until=2028-03-01T00:00:00.000Z',
  )
  expect(reportPath(undefined, 'month', 'soon', '')).toBe('/v1/usage?by=month&since=soon')
})
