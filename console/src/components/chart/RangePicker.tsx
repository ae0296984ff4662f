// The time range of a page's charts, which lives in the URL.
import { useSearch } from '@tanstack/react-router'
import { dateTime } from '../format'
import { readListSearch, useListState } from '../table/listState'
import { readRange, SPANS, type Range } from './data'

/** The page's query parameters. */
export function useParameters(): Partial<Record<string, string>> {
  return readListSearch(useSearch({ strict: false }))
}

export function useRange(): Range {
  return readRange(useParameters())
}

export function RangePicker() {
  const range = useRange()
  const { set } = useListState()
  return (
    <div className="flex flex-wrap items-center gap-2">
      {range.to !== undefined && (
        <span className="text-dim">
          {dateTime(new Date(range.to - range.span))} to {dateTime(new Date(range.to))}
        </span>
      )}
      <div
        className="flex overflow-hidden rounded-md border border-line-strong bg-panel"
        role="group"
        aria-label="Time range"
      >
        {Object.entries(SPANS).map(([name, span]) => (
          <button
            key={name}
            type="button"
            aria-pressed={range.to === undefined && range.span === span}
            onClick={() => set({ range: name, from: '', to: '' })}
            className="h-7.5 px-2.5 text-dim -outline-offset-2 hover:bg-hover aria-pressed:bg-accent-soft aria-pressed:font-medium aria-pressed:text-ink"
          >
            {name}
          </button>
        ))}
      </div>
    </div>
  )
}
