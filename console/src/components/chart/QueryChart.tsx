// A chart of PromQL queries. Dragging across it narrows the page's time range.
import { useMemo, type ReactNode } from 'react'
import { asProblem } from '../../api/client'
import { useListState } from '../table/listState'
import { peak, SERIES_MAX, type Mark, type Range } from './data'
import { TimeChart } from './TimeChart'
import type { Unit } from './units'
import { useSeries, type ChartQuery } from './useSeries'

interface Props {
  title: string
  unit: Unit
  queries: ChartQuery[]
  range: Range
  marks?: Mark[]
  /** Limits the queries to one project's series. */
  project?: string
  actions?: ReactNode
  tall?: boolean
  /** The page has no range picker, so the chart does not zoom. */
  fixed?: boolean
}

export function QueryChart({ queries, range, project, fixed, ...chart }: Props) {
  const { data, error } = useSeries(queries, range, project)
  const { set } = useListState()
  const [series, total] = useMemo(() => {
    const all = (data?.series ?? [])
      .map((each) => ({ each, most: peak(each) }))
      .filter(({ most }) => Number.isFinite(most))
    const highest = new Set(all.toSorted((a, b) => b.most - a.most).slice(0, SERIES_MAX))
    return [all.filter((item) => highest.has(item)).map(({ each }) => each), all.length] as const
  }, [data])
  const failure = error ? asProblem(error).message : undefined
  const notes = [
    ...(data?.warnings ?? []),
    total > series.length && `Showing the ${series.length} highest of ${total} series.`,
    data && failure,
  ]
  return (
    <TimeChart
      {...chart}
      series={series}
      from={data?.from ?? 0}
      to={data?.to ?? 0}
      note={notes.filter(Boolean).join(' ')}
      placeholder={
        data ? undefined : failure ? (
          <span className="text-bad" role="alert">
            {failure}
          </span>
        ) : (
          'Loading…'
        )
      }
      onZoom={fixed ? undefined : (from, to) => set({ from: String(from), to: String(to) })}
    />
  )
}
