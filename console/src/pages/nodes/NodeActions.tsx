// Node actions, and the banner shown while its guests are held stopped.
import { LogIn, LogOut, Play, Power, PowerOff } from 'lucide-react'
import { useState } from 'react'
import type { Node } from '../../api/types'
import { Button } from '../../components/Button'
import { dateTime } from '../../components/format'
import { endMaintenance, releaseGuests } from './actions'
import { DrainNode } from './DrainNode'
import { FenceNode } from './FenceNode'
import { holdOf } from './hold'
import { StopGuests } from './StopGuests'

export function NodeActions({ node }: { node: Node }) {
  const [openDialog, setOpenDialog] = useState<'drain' | 'fence' | 'stop'>()
  const close = () => setOpenDialog(undefined)
  // A node whose health is unknown comes from a restored state.
  const mayBeFenced = node.status.state === 'lost' || node.status.health?.state === 'unknown'
  return (
    <>
      {mayBeFenced && (
        <Button requires="node:fence" onClick={() => setOpenDialog('fence')}>
          <PowerOff size={14} aria-hidden="true" /> Fence …
        </Button>
      )}
      {node.status.maintenance && !node.status.maintenance.returning && (
        <Button variant="primary" requires="node:restore" onClick={() => void endMaintenance(node)}>
          <LogIn size={14} aria-hidden="true" /> End maintenance
        </Button>
      )}
      <Button
        disabled={!node.status.report}
        requires="node:drain"
        onClick={() => setOpenDialog('drain')}
      >
        <LogOut size={14} aria-hidden="true" /> Drain …
      </Button>
      {holdOf(node) ? (
        <Button
          variant="primary"
          requires="node:start-guests"
          onClick={() => void releaseGuests(node)}
        >
          <Play size={14} aria-hidden="true" /> Start all guests
        </Button>
      ) : (
        <Button
          disabled={!node.status.report}
          requires="node:stop-guests"
          onClick={() => setOpenDialog('stop')}
        >
          <Power size={14} aria-hidden="true" /> Stop all guests …
        </Button>
      )}
      {openDialog === 'drain' && <DrainNode node={node} onClose={close} />}
      {openDialog === 'fence' && <FenceNode node={node} onClose={close} />}
      {openDialog === 'stop' && <StopGuests node={node} onClose={close} />}
    </>
  )
}

export function Held({ node }: { node: Node }) {
  const hold = holdOf(node)
  if (!hold) return null
  return (
    <p role="status" className="mb-3 rounded-md bg-warn-soft px-3 py-2 text-warn">
      Guests are held stopped since {dateTime(hold.since)}, until the host reboots or you start
      them.
    </p>
  )
}
