// The frame of a plan on the disaster recovery page.
import type { ReactNode } from 'react'
import { projectOf, refOf } from '../../api/refs'
import type { DrPlan, Replication } from '../../api/types'
import { Ago, PageLink } from '../../components/cells'
import { span } from '../../components/format'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import { sentence } from '../../components/sentences'
import { StateMark } from '../../components/StateMark'

interface Props {
  kind: 'dr-plan' | 'replication'
  object: DrPlan | Replication
  children: ReactNode
}

export function PlanCard({ kind, object, children }: Props) {
  const { meta, status } = object
  return (
    <section aria-label={meta.name} className="panel min-w-0 space-y-3 p-4">
      <div className="flex items-center gap-3">
        <h2 className="min-w-0 truncate text-base font-semibold">
          <PageLink to={`/p/${projectOf(object)}/${kind}s/${meta.name}`}>{meta.name}</PageLink>
        </h2>
        <StateMark state={status.state} />
        <span className="ml-auto text-dim">
          {kind === 'replication' ? 'Replication' : 'From backups'}
        </span>
        <RowMenu name={meta.name} actions={[deleteAction(refOf(kind, object))]} />
      </div>
      {status.reason && <p className="text-warn">{sentence(status.reason)}</p>}
      {children}
    </section>
  )
}

/** The action that would work now, with its buttons. */
export function Proposal({ text, children }: { text: string; children?: ReactNode }) {
  return (
    <div className="flex flex-wrap items-center gap-2 border-t border-line pt-3">
      <p className="min-w-48 flex-1">{text}</p>
      {children}
    </div>
  )
}

export function LastTest({ plan }: { plan: DrPlan }) {
  const { rto, last_test: test } = plan.status
  if (!test) return <p className="text-dim">No test has run here.</p>
  return (
    <p className="text-dim">
      The last test started <Ago time={test.started} />
      {test.error ? <span className="text-bad">, and failed.</span> : '.'}
      {rto && (
        <>
          {' '}
          A {rto.mode} <Ago time={rto.measured} /> took {span(rto.duration_ms)}.
        </>
      )}
    </p>
  )
}
