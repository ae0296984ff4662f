// Confirms a power action on several VMs.
import type { Vm } from '../../api/types'
import { FormDialog } from '../../components/form/FormDialog'
import { count } from '../../components/format'
import { runVerb } from './actions'

export type PowerVerb = 'start' | 'stop' | 'restart'

const LABELS: Record<PowerVerb, string> = { start: 'Start', stop: 'Stop', restart: 'Restart' }
const NAMES_SHOWN = 30

interface Props {
  verb: PowerVerb
  vms: Vm[]
  /** The number of selected VMs whose state does not allow the action. */
  skipped: number
  onClose: () => void
}

export function BulkPowerDialog({ verb, vms, skipped, onClose }: Props) {
  const names = vms.map((vm) => vm.meta.name)
  const more = names.length - NAMES_SHOWN
  return (
    <FormDialog
      title={`${LABELS[verb]} ${count(vms.length, 'VM')}?`}
      submit={LABELS[verb]}
      danger={verb !== 'start'}
      disabled={vms.length === 0}
      onSubmit={() => runVerb(vms, verb)}
      onClose={onClose}
    >
      {() => (
        <>
          <p className="wrap-anywhere">
            {names.slice(0, NAMES_SHOWN).join(', ')}
            {more > 0 && ` and ${more} more`}
          </p>
          {skipped > 0 && (
            <p className="text-dim">
              Skips {count(skipped, 'selected VM')} that cannot {verb} now.
            </p>
          )}
        </>
      )}
    </FormDialog>
  )
}
