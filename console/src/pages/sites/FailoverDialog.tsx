// Fails a replication over to this site. It proposes a planned failover only while that can work.
import { startVerb } from '../../api/objects'
import type { DrPlan, Replication } from '../../api/types'
import { Ago } from '../../components/cells'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { timestamp } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { DataState } from './DataState'
import { canPlanFailover, useSiteLink } from './ReplicationSites'
import { EARLIER_POINT } from './StandbyDialogs'

interface Props {
  replication: Replication
  plan: DrPlan
  onClose: () => void
}

export function FailoverDialog(props: Props) {
  const { replication } = props
  const link = useSiteLink(replication)
  const silentSince = link?.error ? link.changed_at : undefined
  const canBePlanned = canPlanFailover(replication, link)

  // The key clears the form, so that the confirmation of one kind of failover never starts the other.
  return <Form key={String(canBePlanned)} {...props} {...{ canBePlanned, silentSince }} />
}

function Form({
  replication,
  plan,
  onClose,
  canBePlanned,
  silentSince,
}: Props & { canBePlanned: boolean; silentSince?: string }) {
  const { name } = plan.meta
  const { site } = replication.spec
  const { values, set, bind } = useForm({
    planned: canBePlanned,
    force: false,
    before: '',
    confirmation: '',
  })

  const { planned } = values
  const force = planned && values.force
  const before = planned ? '' : timestamp(values.before)
  return (
    <FormDialog
      title={`Fail over ${name}?`}
      submit="Fail over"
      danger
      disabled={values.confirmation.trim() !== name}
      onSubmit={() =>
        startVerb('dr-plan', plan, 'failover', { planned, force, before: before || undefined })
      }
      onClose={onClose}
    >
      {(problem) => (
        <>
          {silentSince && (
            <p className="text-warn">
              Site {site} does not answer, as noticed <Ago time={silentSince} />. Make sure that it
              is down, and that it is not only the link.
            </p>
          )}
          {canBePlanned && (
            <Checkbox label="Planned" checked={planned} onChange={(on) => set({ planned: on })} />
          )}
          <p>
            {planned
              ? `Site ${site} shuts the VMs down and sends their last writes. They then start here, and replicate back.`
              : `The VMs start from the data that is here. Writes that ${site} has not sent stay there, and its VMs run until it hears of this.`}
          </p>
          {!before && <DataState replication={replication} />}
          {!planned && <TextField {...EARLIER_POINT} {...bind('before', problem, 'before')} />}
          {planned && (
            <Checkbox
              label="Power off guests that do not shut down in time"
              checked={force}
              onChange={(on) => set({ force: on })}
            />
          )}
          <TextField label={`Type “${name}” to confirm`} {...bind('confirmation')} />
          <CommandLine
            text={commandLine(
              ['dr', 'failover', name],
              [
                ['planned', planned],
                ['force', force],
                ['at', before],
              ],
            )}
          />
        </>
      )}
    </FormDialog>
  )
}
