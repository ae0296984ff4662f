// How old a standby's data is, and which VMs a failover would not start.
import type { Replication } from '../../api/types'
import { Ago } from '../../components/cells'
import { interval } from '../../components/format'

export function DataState({ replication }: { replication: Replication }) {
  const vms = replication.status.health?.vms ?? []
  const times = vms.flatMap((vm) => vm.captured_at ?? [])
  const [oldest] = times.toSorted((first, second) => Date.parse(first) - Date.parse(second))
  const left = vms.filter((vm) => vm.left_at ?? vm.standby?.start_error).map((vm) => vm.name)
  return (
    <>
      {vms.some((vm) => vm.state !== 'current' && !vm.left_at && !vm.captured_at) ? (
        <p>The age of the data is unknown.</p>
      ) : oldest ? (
        <p>
          The oldest data is from <Ago time={oldest} />.
        </p>
      ) : (
        replication.status.state === 'current' && (
          <p>The data is at most {interval(replication.spec.rpo)} old.</p>
        )
      )}
      {left.length > 0 && <p className="text-bad">These VMs would not start: {left.join(', ')}.</p>}
    </>
  )
}
