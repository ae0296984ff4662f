// Confirms that the VMs which have left a replication are no longer to be replicated.
import type { Replication } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { FormDialog } from '../../components/form/FormDialog'
import { acknowledgeDepartures } from './requests'

export function departedVms(replication: Replication): string[] {
  return (replication.status.health?.vms ?? []).filter((vm) => vm.left_at).map((vm) => vm.name)
}

export function AcknowledgeDialog({
  replication,
  onClose,
}: {
  replication: Replication
  onClose: () => void
}) {
  return (
    <FormDialog
      title="Acknowledge the VMs that have left?"
      submit="Acknowledge"
      onSubmit={() => acknowledgeDepartures(replication)}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            No failover starts {departedVms(replication).join(', ')} any more. If that is a mistake,
            put the labels back at the source instead.
          </p>
          <CommandLine text={`novacron replication acknowledge ${replication.meta.name}`} />
        </>
      )}
    </FormDialog>
  )
}
