// The trace of a task as a waterfall.
import { useQuery } from '@tanstack/react-query'
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import { projectOf } from '../../api/refs'
import type { Task, Trace } from '../../api/types'
import { colourOf } from '../../components/chart/data'
import { formatValue } from '../../components/chart/units'
import { Loaded, Panel } from '../../components/Page'

const SPANS_MAX = 500

export function TaskTrace({ task }: { task: Task }) {
  const path = `${objectPath('task', projectOf(task), task.meta.name)}/trace`
  const query = useQuery({
    queryKey: ['trace', path, task.status.state],
    queryFn: ({ signal }) => request<Trace>('GET', path, { signal }),
    refetchInterval: task.status.state === 'running' && 2000,
    gcTime: 0,
  })
  return (
    <Panel
      title="Trace"
      className="mt-4"
      actions={<code className="truncate text-xs text-dim">{query.data?.id}</code>}
    >
      <Loaded query={query} rows={3}>
        {(trace) => (
          <>
            {trace.spans.length > 0 ? (
              <Waterfall spans={trace.spans} />
            ) : (
              <p className="text-dim">
                The nodes keep only recent spans, and no longer have these.
              </p>
            )}
            {trace.missing_nodes.length > 0 && (
              <p className="mt-2 text-warn">
                The spans of {trace.missing_nodes.join(', ')} are missing: no response.
              </p>
            )}
          </>
        )}
      </Loaded>
    </Panel>
  )
}

function Waterfall({ spans }: { spans: Trace['spans'] }) {
  const start = spans.reduce((least, span) => Math.min(least, span.start_micros), Infinity)
  const total = spans.reduce(
    (most, span) => Math.max(most, span.start_micros + span.duration_micros - start),
    1,
  )
  const nodes = [...new Set(spans.map((span) => span.node))]
  const time = (micros: number) => formatValue(micros / 1e6, 'seconds')
  return (
    <table className="w-full table-fixed text-left text-[13px]" aria-label="Spans">
      <thead className="text-dim">
        <tr>
          <th scope="col" className="h-7 w-[38%] font-medium">
            Span{spans.length > SPANS_MAX && ` (${SPANS_MAX} of ${spans.length})`}
          </th>
          <th scope="col" className="w-16 font-medium md:w-24">
            Node
          </th>
          <th scope="col" className="w-20 pr-3 text-right font-medium">
            Duration
          </th>
          <th scope="col" className="truncate font-medium">
            Timeline, {time(total)}
          </th>
        </tr>
      </thead>
      <tbody>
        {spans.slice(0, SPANS_MAX).map((span) => (
          <tr key={span.id} className="h-6 border-t border-line hover:bg-hover">
            <td
              className="truncate pr-2"
              style={{ paddingLeft: Math.min(span.depth ?? 0, 8) * 14 }}
              title={span.error ?? span.name}
            >
              {span.name} {span.error && <span className="text-bad">failed: {span.error}</span>}
            </td>
            <td className="truncate text-dim">{span.node}</td>
            <td className="pr-3 text-right">{time(span.duration_micros)}</td>
            <td className="pr-0.5">
              <div
                className="h-2.5 min-w-0.5 rounded-xs"
                role="img"
                aria-label={`starts at ${time(span.start_micros - start)}`}
                style={{
                  marginLeft: `${((span.start_micros - start) / total) * 100}%`,
                  width: `${(span.duration_micros / total) * 100}%`,
                  background: span.error ? 'var(--bad)' : colourOf(nodes.indexOf(span.node)),
                }}
              />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  )
}
