// A replication on the disaster recovery page.
import type { DrPlan, Replication } from '../../api/types'
import { DialogButton } from '../../components/form/DialogButton'
import { DataState } from '../sites/DataState'
import { FailoverDialog } from '../sites/FailoverDialog'
import { canPlanFailover, ReplicationSites, useSiteLink } from '../sites/ReplicationSites'
import { DiscardDialog, TestDialog } from '../sites/StandbyDialogs'
import { LastTest, PlanCard, Proposal } from './PlanCard'

interface Props {
  replication: Replication
  plan?: DrPlan
}

export function ReplicationCard({ replication, plan }: Props) {
  return (
    <PlanCard kind="replication" object={replication}>
      <ReplicationSites replication={replication} />
      <DataState replication={replication} />
      {plan && replication.status.ownership?.role === 'standby' && <LastTest plan={plan} />}
      <NextStep replication={replication} plan={plan} />
    </PlanCard>
  )
}

function NextStep({ replication, plan }: Props) {
  const link = useSiteLink(replication)
  const isSilent = Boolean(link?.error)
  const { site } = replication.spec
  const role = replication.status.ownership?.role

  if (role === 'source') return <Proposal text={`Tests and failovers start at site ${site}.`} />
  if (!plan) return null
  if (plan.status.run) return <Proposal text={`A ${plan.status.run.mode} is running.`} />

  if (role === 'diverged')
    return (
      <Proposal
        text={`Site ${site} has taken the VMs over. Clone those whose unsent writes you need, then become its standby.`}
      >
        <DialogButton label="Discard unsent writes" requires="replication:discard">
          {(close) => <DiscardDialog replication={replication} onClose={close} />}
        </DialogButton>
      </Proposal>
    )

  const vms = replication.status.health?.vms ?? []
  if (vms.every((vm) => ['pending', 'syncing'].includes(vm.state)))
    return <Proposal text="No VM has a complete copy here yet." />

  const text = isSilent
    ? `If site ${site} is down, and not only the link, fail over with the data that is here.`
    : canPlanFailover(replication, link)
      ? 'Test on copies while the VMs run, or move them here with a planned failover.'
      : 'A planned failover would be refused now. An unplanned one is still possible.'
  return (
    <Proposal text={text}>
      <DialogButton label="Test" requires="dr-plan:test">
        {(close) => <TestDialog plan={plan} onClose={close} />}
      </DialogButton>
      <DialogButton
        label="Fail over"
        requires="dr-plan:failover"
        variant={isSilent ? 'danger' : undefined}
      >
        {(close) => <FailoverDialog replication={replication} plan={plan} onClose={close} />}
      </DialogButton>
    </Proposal>
  )
}
