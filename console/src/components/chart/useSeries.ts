// Runs the range queries of a chart and keeps them current.
import { useQuery } from '@tanstack/react-query'
import { request } from '../../api/client'
import type { components } from '../../api/schema'
import { onSteps, queryTimes, seriesName, substitute, type Range, type Series } from './data'

export interface ChartQuery {
  /** PromQL, in which `$__rate_interval` is a window that suits the range. */
  expr: string
  /** The name of each series, with `{{label}}` for label values. */
  legend?: string
}

export interface ChartData {
  from: number
  to: number
  series: Series[]
  warnings: string[]
}

const REFRESH_MS = 15_000

/** With `project`, the queries see only that project's series. */
export function useSeries(queries: ChartQuery[], range: Range, project?: string) {
  return useQuery({
    queryKey: ['series', queries, range, project],
    queryFn: async ({ signal }): Promise<ChartData> => {
      const times = queryTimes(range, Date.now())
      const run = async ({ expr, legend }: ChartQuery) => {
        const query = substitute(expr, { __rate_interval: `${times.window}s` })
        const parameters = new URLSearchParams({
          query,
          start: String(times.start),
          end: String(times.end),
          step: String(times.step),
        })
        if (project) parameters.set('project', project)
        const result = await request<components['schemas']['MetricQueryResult']>(
          'GET',
          `/v1/metrics/query?${parameters}`,
          { signal },
        )
        return {
          warnings: result.warnings,
          series: result.series.map((each) => ({
            name: seriesName(each.labels, legend),
            points: onSteps(each.points, times),
          })),
        }
      }
      const results = await Promise.all(queries.map(run))
      const warnings = [...new Set(results.flatMap((result) => result.warnings))]
      return {
        from: times.start * 1000,
        to: times.end * 1000,
        series: results.flatMap((result) => result.series),
        warnings,
      }
    },
    refetchInterval: range.to === undefined && Math.max(REFRESH_MS, range.span / 2000),
    gcTime: 0,
  })
}
