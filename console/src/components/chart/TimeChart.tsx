// A line chart over time with a legend, an optional band, event marks and a text alternative.
import { lazy, Suspense, useState, type ReactNode } from 'react'
import { dateTime } from '../format'
import { colourOf, peak, valueAt } from './data'
import type { PlotProps } from './Plot'
import { formatValue } from './units'

const Plot = lazy(() => import('./Plot'))

interface Props extends Omit<PlotProps, 'onCursor'> {
  title: string
  /** Shown instead of the chart if there is no data. */
  placeholder?: ReactNode
  /** Shown below the legend. */
  note?: string
  actions?: ReactNode
  tall?: boolean
}

export function TimeChart({
  title,
  placeholder = 'No data in this period.',
  note,
  actions,
  tall,
  ...plot
}: Props) {
  const [cursor, setCursor] = useState<number>()
  const { series, unit, marks = [] } = plot
  const known = series.filter((each) => Number.isFinite(peak(each)))
  const format = (value: number | null) => (value === null ? '–' : formatValue(value, unit))
  const description = known
    .map((each) => `${each.name} ${format(valueAt(each))}, at most ${format(peak(each))}`)
    .join('; ')
  const near =
    cursor === undefined
      ? []
      : marks.filter((mark) => Math.abs(mark.time - cursor) < (plot.to - plot.from) / 100)
  const height = tall ? 'h-80' : 'h-40'
  return (
    <figure className="min-w-0">
      <figcaption className="mb-1 flex min-h-7 items-center gap-x-3">
        <span className="truncate font-medium">{title}</span>
        <span className="ml-auto shrink-0 text-xs text-dim">
          {cursor !== undefined && dateTime(new Date(cursor))}
        </span>
        {actions}
      </figcaption>
      {known.length === 0 ? (
        <div
          className={`${height} flex items-center justify-center rounded px-4 text-center text-dim`}
        >
          {placeholder}
        </div>
      ) : (
        <>
          <div className={`${height} relative`} role="img" aria-label={`${title}: ${description}`}>
            <Suspense>
              <Plot {...plot} onCursor={setCursor} />
            </Suspense>
            {near.length > 0 && (
              <p className="panel pointer-events-none absolute top-2 right-4 max-w-[75%] px-2 py-1 text-xs whitespace-pre-line">
                {near
                  .slice(0, 4)
                  .map((mark) => mark.label)
                  .join('\n')}
                {near.length > 4 && `\nand ${near.length - 4} more`}
              </p>
            )}
          </div>
          <ul className="mt-1 flex flex-wrap gap-x-4 text-xs text-dim">
            {series.map((each, index) => (
              <li key={index} className="flex max-w-full items-center gap-1.5">
                <span
                  className="h-0.5 w-3 shrink-0"
                  style={{ background: colourOf(index) }}
                  aria-hidden="true"
                />
                <span className="truncate">{each.name}</span>
                <span className="min-w-12 shrink-0 text-ink">{format(valueAt(each, cursor))}</span>
              </li>
            ))}
          </ul>
        </>
      )}
      {note && <p className="mt-1 text-xs text-warn">{note}</p>}
    </figure>
  )
}
