// Changes a snapshot's description.
import { patchSpec } from '../../../api/objects'
import type { Snapshot } from '../../../api/types'
import { TextField } from '../../../components/form/Field'
import { FormDialog } from '../../../components/form/FormDialog'
import { useForm } from '../../../components/form/useForm'
import { shortName } from '../../../components/vm/snapshots'

export function DescriptionDialog({
  snapshot,
  onClose,
}: {
  snapshot: Snapshot
  onClose: () => void
}) {
  const sent: Partial<Snapshot['spec']> = snapshot.spec
  const { values, bind } = useForm({ description: sent.description ?? '' })
  return (
    <FormDialog
      title={`Describe ${shortName(snapshot)}`}
      submit="Save"
      onSubmit={() => patchSpec('snapshot', snapshot, values)}
      onClose={onClose}
    >
      {(problem) => (
        <TextField
          label="Description"
          data-autofocus=""
          {...bind('description', problem, 'spec.description')}
        />
      )}
    </FormDialog>
  )
}
