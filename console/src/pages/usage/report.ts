// Which report of usage is asked for. Days are UTC's, as the meters' are, and the last one counts whole.

const DAY_MS = 86_400_000

/** Without a project: of all. */
export function reportPath(project: string | undefined, by: string, since: string, until: string): string {
  const query = new URLSearchParams({ by, ...(since && { since: momentOf(since, 0) }), ...(until && { until: momentOf(until, DAY_MS) }) })
  return `/v1${project ? `/projects/${encodeURIComponent(project)}` : ''}/usage?${query}`
}

/** What is no day is left to the server, which says so. */
function momentOf(day: string, laterMs: number): string {
  const time = Date.parse(`${day}T00:00Z`)
  return Number.isNaN(time) ? day : new Date(time + laterMs).toISOString()
}
