// Backups on a time axis, one line for each VM and repository.
import { Link } from '@tanstack/react-router'
import { projectOf } from '../../api/refs'
import type { Backup } from '../../api/types'
import { dateTime } from '../../components/format'
import { useNow } from '../../components/hooks'

const HOUR_MS = 3_600_000
const LINES_MAX = 40

const MARKS = {
  booted: { text: 'passed its boot test', style: 'rounded-full bg-ok' },
  ready: { text: 'complete', style: 'rounded-full border-2 border-accent bg-panel' },
  bad: { text: 'failed, damaged, missing or did not boot', style: 'rotate-45 bg-bad' },
  busy: { text: 'in progress', style: 'bg-idle' },
}

function markOf({ status }: Backup): keyof typeof MARKS {
  if (
    ['failed', 'damaged', 'missing'].includes(status.state) ||
    status.boot_test?.state === 'failed'
  )
    return 'bad'
  if (status.state !== 'ready') return 'busy'
  return status.boot_test ? 'booted' : 'ready'
}

export const takenAt = (backup: Backup): string => backup.status.data?.taken ?? backup.meta.created

export function Timeline({ backups }: { backups: Backup[] }) {
  const times = backups.map((backup) => Date.parse(takenAt(backup)))
  const end = times.reduce((a, b) => Math.max(a, b), useNow())
  const start = times.reduce((a, b) => Math.min(a, b), end - HOUR_MS)
  const lines = [...Map.groupBy(backups, ({ spec }) => `${spec.vm} in ${spec.repository}`)].sort(
    ([a], [b]) => a.localeCompare(b),
  )
  if (lines.length === 0) return <p className="text-dim">No backups yet.</p>
  return (
    <figure
      aria-label="Backup timeline"
      className="grid grid-cols-[minmax(0,auto)_minmax(50%,1fr)] items-center gap-x-5 pr-3"
    >
      {lines.slice(0, LINES_MAX).map(([name, line]) => (
        <div key={name} className="contents">
          <span className="truncate">{name}</span>
          <div className="relative h-7">
            <div className="absolute inset-x-0 top-1/2 border-t border-line-strong" />
            {line.map((backup) => {
              const { text, style } = MARKS[markOf(backup)]
              const label = `${dateTime(takenAt(backup))}: ${text}`
              const left = `${((Date.parse(takenAt(backup)) - start) / (end - start)) * 100}%`
              return (
                <Link
                  key={backup.meta.uid}
                  to="/p/$project/backups/$name"
                  params={{ project: projectOf(backup), name: backup.meta.name }}
                  title={label}
                  aria-label={label}
                  className={`absolute top-2 -ml-1.5 size-3 ${style}`}
                  style={{ left }}
                />
              )
            })}
          </div>
        </div>
      ))}
      <div className="col-start-2 flex justify-between text-xs text-dim">
        <span>{dateTime(new Date(start)).slice(0, 16)}</span>
        <span>now</span>
      </div>
      <figcaption className="col-span-2 mt-2 flex flex-wrap gap-x-4 text-xs text-dim">
        {Object.values(MARKS).map(({ text, style }) => (
          <span key={text} className="inline-flex items-center gap-1.5">
            <span className={`size-2.5 ${style}`} /> {text}
          </span>
        ))}
        {lines.length > LINES_MAX && (
          <span>{lines.length - LINES_MAX} more lines are not shown</span>
        )}
      </figcaption>
    </figure>
  )
}
