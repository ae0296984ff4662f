// CPU, memory, disk and network charts for the last hour of a VM or node.
import { Link } from '@tanstack/react-router'
import { lazy, Suspense } from 'react'
import { useMetricHistory } from '../../api/metrics'
import { extent, type MetricName } from '../../api/metricHistory'
import type { Metrics } from '../../api/types'
import { bytes, share, words } from '../format'
import { Loaded, Panel } from '../Page'

const Chart = lazy(() => import('./Chart'))

export interface Graph {
  title: string
  /** The series, each with its label and theme colour. */
  lines: { quantity: MetricName; name: string; tone: 'accent' | 'ok' }[]
  format: (value: number) => string
  /** The top of the scale, unless values are larger. */
  top: number
}

function graphs(history: Metrics): Graph[] {
  const rate = (value: number) => `${bytes(Math.round(value))}/s`
  const cpus = Math.max(1, history.cpus)
  return [
    {
      title: 'CPU',
      lines: [{ quantity: 'cpu', name: 'used', tone: 'accent' }],
      format: (value) => share(value, cpus),
      top: 100 * cpus,
    },
    {
      title: 'Memory',
      lines: [{ quantity: 'memory', name: 'used', tone: 'accent' }],
      format: (value) => bytes(Math.round(value)),
      top: history.memory_max,
    },
    {
      title: 'Disk',
      format: rate,
      top: 2 ** 16,
      lines: [
        { quantity: 'disk_read', name: 'read', tone: 'accent' },
        { quantity: 'disk_written', name: 'written', tone: 'ok' },
      ],
    },
    {
      title: 'Network',
      format: rate,
      top: 2 ** 16,
      lines: [
        { quantity: 'network_received', name: 'received', tone: 'accent' },
        { quantity: 'network_sent', name: 'sent', tone: 'ok' },
      ],
    },
  ]
}

/** `unknown` explains, by chart title, why a chart has no data. `dashboard` is the URL of the longer history. */
export function MetricCharts({
  path,
  dashboard,
  unknown,
}: {
  path: string
  dashboard: string
  unknown?: Partial<Record<string, string>>
}) {
  const query = useMetricHistory(path)
  return (
    <Panel
      title="Last hour"
      className="lg:col-span-2"
      actions={
        <Link to={dashboard} className="link">
          Longer history
        </Link>
      }
    >
      <Loaded query={query} rows={4}>
        {(history) =>
          history.points.length === 0 && !history.now ? (
            <p className="text-dim">No metrics for the last hour.</p>
          ) : (
            <div className="grid gap-x-6 gap-y-4 md:grid-cols-2">
              {graphs(history).map((graph) => (
                <ChartPanel
                  key={graph.title}
                  graph={graph}
                  history={history}
                  unknown={
                    history.points.length > 1 ? unknown?.[graph.title] : 'Collecting metrics.'
                  }
                />
              ))}
            </div>
          )
        }
      </Loaded>
    </Panel>
  )
}

function ChartPanel({
  graph,
  history,
  unknown,
}: {
  graph: Graph
  history: Metrics
  unknown?: string
}) {
  const known = graph.lines.flatMap((line) => {
    const found = extent(history, line.quantity)
    return found ? [{ ...line, ...found }] : []
  })
  const description = known.map(
    ({ name, now, most }) =>
      `${name} ${now === undefined ? 'no current value' : `${graph.format(now)} now`}, at most ${graph.format(most)}`,
  )
  return (
    <figure className="min-w-0">
      <figcaption className="mb-1 flex flex-wrap items-baseline gap-x-3">
        <span className="font-medium">{graph.title}</span>
        {known.map((line) => (
          <span key={line.name} className="text-dim">
            <span
              className={`mr-1.5 inline-block h-0.5 w-3 align-middle ${line.tone === 'ok' ? 'bg-ok' : 'bg-accent'}`}
              aria-hidden="true"
            />
            {line.name} {line.now === undefined ? '–' : graph.format(line.now)}
          </span>
        ))}
      </figcaption>
      {known.length === 0 ? (
        <p className="text-dim">{unknown ?? 'No data.'}</p>
      ) : (
        <div
          className="h-36"
          role="img"
          aria-label={`${graph.title} in the last hour: ${words(description.join('; '))}`}
        >
          <Suspense>
            <Chart graph={graph} history={history} />
          </Suspense>
        </div>
      )}
    </figure>
  )
}
