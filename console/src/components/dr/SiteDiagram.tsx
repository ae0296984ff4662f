// Draws this cluster beside the other end of a DR plan, and the direction in which the data flows.
import { MoveLeft, MoveRight, Unlink } from 'lucide-react'
import type { ReactNode } from 'react'
import { useClusterName } from '../../api/queries'

const FLOWS = {
  out: { Icon: MoveRight, label: 'sends its data to' },
  in: { Icon: MoveLeft, label: 'receives the data of' },
  none: { Icon: Unlink, label: 'exchanges no data with' },
}

interface Props {
  ownRole: ReactNode
  flow: keyof typeof FLOWS
  otherKind: string
  otherName: string
  otherState: ReactNode
}

/** This cluster is always on the left, so that a failover turns the arrow and moves no box. */
export function SiteDiagram({ ownRole, flow, otherKind, otherName, otherState }: Props) {
  const { Icon, label } = FLOWS[flow]
  return (
    <div className="grid grid-cols-[1fr_auto_1fr] gap-3">
      <End kind="This cluster" name={useClusterName()}>
        {ownRole}
      </End>
      <span role="img" aria-label={label} className="self-center text-dim">
        <Icon size={28} aria-hidden="true" />
      </span>
      <End kind={otherKind} name={otherName}>
        {otherState}
      </End>
    </div>
  )
}

function End({ kind, name, children }: { kind: string; name: string; children: ReactNode }) {
  return (
    <div className="min-w-0 rounded-md border border-line px-3 py-2">
      <div className="text-xs text-dim">{kind}</div>
      <div className="font-semibold break-words">{name}</div>
      <div>{children}</div>
    </div>
  )
}
