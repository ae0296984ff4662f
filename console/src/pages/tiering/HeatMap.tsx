// The I/O of volumes in their last steps, and the prediction for the next two.
import type { VolumeHeat } from '../../api/types'
import { count as counted, dateTime, span } from '../../components/format'

const STEPS = 48

/** The square root keeps moderate I/O visible beside a peak. */
function Cell({ count, peak, title }: { count?: number; peak: number; title?: string }) {
  if (count === undefined) return <span className="h-4 rounded-xs border border-line opacity-40" />
  const share = count > 0 ? 12 + 88 * Math.sqrt(count / peak) : 0
  return (
    <span
      title={title}
      className="h-4 rounded-xs"
      style={{ background: `color-mix(in oklab, var(--accent) ${share}%, var(--hover))` }}
    />
  )
}

function Row({ heat, peak }: { heat: VolumeHeat; peak: number }) {
  const { volume, operations, step, predicted } = heat
  const [name, end] = [`${volume.project ?? ''}/${volume.name}`, Date.parse(heat.end)]
  const summary = `${name}: ${operations.at(-1) ?? 0} operations in the last step, and ${predicted} predicted for the next two`
  return (
    <div className="flex items-center gap-3" data-name={volume.name}>
      <span className="w-1/5 truncate" title={name}>
        {name}
      </span>
      <span className="w-14 text-dim">{heat.tier ?? 'no tier'}</span>
      <div
        role="img"
        aria-label={summary}
        className="grid flex-1 gap-px"
        style={{ gridTemplateColumns: `repeat(${STEPS + 3}, minmax(0, 1fr))` }}
      >
        {Array.from({ length: STEPS }, (_, index) => {
          const age = STEPS - 1 - index
          const count = operations[operations.length - 1 - age]
          return (
            <Cell
              key={age}
              count={count}
              peak={peak}
              title={`${count} operations until ${dateTime(new Date(end - age * step * 1000))}`}
            />
          )
        })}
        <span />
        {[0, 1].map((ahead) => (
          <Cell
            key={ahead}
            count={predicted / 2}
            peak={peak}
            title={`${predicted} operations predicted in ${span(2000 * step)}`}
          />
        ))}
      </div>
    </div>
  )
}

export function HeatMap({ rows }: { rows: VolumeHeat[] }) {
  const [first] = rows
  if (!first) return <p className="text-dim">No volume is selected.</p>
  const step = span(first.step * 1000)
  if (rows.every(({ operations }) => operations.length === 0))
    return <p className="text-dim">The I/O appears when the first step of {step} has ended.</p>
  const peak = Math.max(
    0,
    ...rows.flatMap(({ operations, predicted }) => [...operations.slice(-STEPS), predicted / 2]),
  )
  return (
    <div className="flex flex-col gap-1">
      {rows.map((heat) => (
        <Row key={heat.volume.uid} heat={heat} peak={peak} />
      ))}
      <p className="text-right text-xs text-dim">
        Steps of {step}, then the prediction ({first.method}).{' '}
        {peak > 0
          ? `Full colour is ${counted(Math.ceil(peak), 'operation')}.`
          : 'There was no I/O.'}
      </p>
    </div>
  )
}
