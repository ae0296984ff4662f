// A plan that restores backups, on the disaster recovery page.
import type { DrPlan } from '../../api/types'
import { Ago } from '../../components/cells'
import { Rpo } from '../../components/dr/Rpo'
import { SiteDiagram } from '../../components/dr/SiteDiagram'
import { DialogButton } from '../../components/form/DialogButton'
import { count } from '../../components/format'
import { StateMark } from '../../components/StateMark'
import { RunDialog } from '../backups/DrPlanPage'
import { LastTest, PlanCard, Proposal } from './PlanCard'

export function BackupPlanCard({ plan }: { plan: DrPlan }) {
  const { readiness } = plan.status
  return (
    <PlanCard kind="dr-plan" object={plan}>
      <SiteDiagram
        ownRole={`restores ${count(plan.spec.vms.length, 'VM')}`}
        flow={readiness?.scan_error ? 'none' : 'in'}
        otherKind="Repository"
        otherName={plan.spec.repository}
        otherState={<ScanState plan={plan} />}
      />
      {readiness?.recovery_point && (
        <p>
          The oldest data is <Rpo plan={plan} /> old.
        </p>
      )}
      <LastTest plan={plan} />
      <NextStep plan={plan} />
    </PlanCard>
  )
}

function ScanState({ plan }: { plan: DrPlan }) {
  const { scan_error: error, scanned } = plan.status.readiness ?? {}
  if (error) return <StateMark state="failed" word="cannot be read" title={error} />
  if (!scanned) return <StateMark state="unknown" />
  return (
    <>
      read <Ago time={scanned} />
    </>
  )
}

function NextStep({ plan }: { plan: DrPlan }) {
  const { run, state } = plan.status
  if (run) return <Proposal text={`A ${run.mode} is running.`} />
  if (state === 'failed_over') return <Proposal text="The VMs were restored here." />
  return (
    <Proposal text="This plan cannot see the original VMs. Make sure that they are off before you fail over.">
      <DialogButton label="Test" requires="dr-plan:test">
        {(close) => <RunDialog plan={plan} verb="test" onClose={close} />}
      </DialogButton>
      <DialogButton label="Fail over" requires="dr-plan:failover">
        {(close) => <RunDialog plan={plan} verb="failover" onClose={close} />}
      </DialogButton>
    </Proposal>
  )
}
