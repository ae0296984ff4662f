// Builds the usage report's URL. Days are in UTC, as in metering, and the end date is inclusive.

const DAY_MS = 86_400_000

/** Without a project, reports on all projects. */
export function reportPath(
  project: string | undefined,
  by: string,
  since: string,
  until: string,
): string {
  const query = new URLSearchParams({
    by,
    ...(since && { since: toTimestamp(since, 0) }),
    ...(until && { until: toTimestamp(until, DAY_MS) }),
  })
  return `/v1${project ? `/projects/${encodeURIComponent(project)}` : ''}/usage?${query}`
}

/** An invalid date is passed through for the server to reject. */
function toTimestamp(day: string, laterMs: number): string {
  const time = Date.parse(`${day}T00:00Z`)
  return Number.isNaN(time) ? day : new Date(time + laterMs).toISOString()
}
