// Audit log entries, newest first. Each expands to show the changed fields.
import { Link } from '@tanstack/react-router'
import type { AuditEntry } from '../../api/types'
import { dateTime } from '../../components/format'
import { DetailList } from '../../components/Page'
import { RefLink } from '../../components/RefLink'
import { StateMark } from '../../components/StateMark'
import { changeText, difference } from './change'

export function AuditList({ entries }: { entries: AuditEntry[] }) {
  return (
    <ul className="divide-y divide-line">
      {entries.map((entry) => (
        <li key={entry.sequence} data-audit={entry.action}>
          <details>
            <summary className="flex min-h-9 cursor-pointer flex-wrap items-center gap-x-4 px-3 py-1">
              <time className="shrink-0 text-dim" dateTime={entry.time}>
                {dateTime(entry.time)}
              </time>
              <span className="w-40 shrink-0 truncate font-medium">{entry.action}</span>
              <span className="w-40 shrink-0 truncate">
                {entry.object && `${entry.object.kind}/${entry.object.name}`}
              </span>
              <span className="min-w-0 flex-1 basis-40 truncate text-dim">
                {(entry.changes ?? []).map(changeText).join(', ')}
              </span>
              {entry.result === 'denied' && (
                <StateMark
                  state="warning"
                  word={(entry.count ?? 1) > 1 ? `denied ${entry.count} times` : 'denied'}
                />
              )}
              <span>{entry.actor}</span>
            </summary>
            <div className="px-3 pt-1 pb-3">
              <Details entry={entry} />
            </div>
          </details>
        </li>
      ))}
    </ul>
  )
}

function Details({ entry }: { entry: AuditEntry }) {
  const { object, task, changes = [], also = [] } = entry
  return (
    <DetailList
      details={[
        ...(object
          ? [['Object', <RefLink key="object" target={object} />] as [string, React.ReactNode]]
          : []),
        ...changes.map((change) => [change.field, difference(change)] as [string, React.ReactNode]),
        ...(also.length > 0
          ? [['Also affected', also.join(', ')] as [string, React.ReactNode]]
          : []),
        ...(task && object?.project
          ? [
              [
                'Task',
                <Link
                  key="task"
                  to="/p/$project/tasks/$name"
                  params={{ project: object.project, name: task }}
                  className="link"
                >
                  {task}
                </Link>,
              ] as [string, React.ReactNode],
            ]
          : []),
        ['Source address', entry.address ?? 'local'],
        ['Node', entry.node],
        ['Request', entry.trace ?? 'unknown'],
        ['Entry', String(entry.sequence)],
      ]}
    />
  )
}
