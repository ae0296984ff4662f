// The maintenance banner of a node, with the VMs still on it.
import type { Node } from '../../api/types'
import { Button } from '../../components/Button'
import { dateTime } from '../../components/format'
import { sentence } from '../../components/sentences'
import { endMaintenance } from './actions'
import { DryRunVms, usePlacementDryRun } from './PlacementDryRun'

export function Maintenance({ node }: { node: Node }) {
  const { maintenance } = node.status
  if (!maintenance) return null
  return (
    <div role="status" className="mb-3 rounded-md bg-warn-soft px-3 py-2">
      {maintenance.returning ? (
        <p>Maintenance has ended.{!maintenance.skip_migrations && ' VMs are migrating back.'}</p>
      ) : (
        <>
          <p>In maintenance since {dateTime(maintenance.since)}. No new VMs are placed here.</p>
          <RemainingVms node={node} />
          <Button
            className="mt-2"
            requires="node:restore"
            onClick={() => void endMaintenance(node, true)}
          >
            Return to service without its VMs
          </Button>
        </>
      )}
    </div>
  )
}

function RemainingVms({ node }: { node: Node }) {
  const { data } = usePlacementDryRun(node, 'drained')
  // The dry run leaves out VMs that are being deleted, whose guests may still run.
  if (data?.vms.length === 0 && node.status.allocated.vms === 0)
    return <p className="mt-2 font-medium">The node is empty: no VM is left on it.</p>
  if (!data || data.vms.length === 0) return null
  return (
    <div className="mt-2">
      <p className="font-medium">{sentence(data.summary)}</p>
      <DryRunVms vms={data.vms} label="Remaining VMs" />
    </div>
  )
}
