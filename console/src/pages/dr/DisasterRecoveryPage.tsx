// The plans of both kinds: replications, and those that restore backups.
import { useList } from '../../api/queries'
import type { DrPlan, Replication } from '../../api/types'
import { useProject } from '../../app/project'
import { CommandLine } from '../../components/Copy'
import { DialogButton } from '../../components/form/DialogButton'
import { Empty, Loaded, Page } from '../../components/Page'
import { PlanDialog } from '../backups/DrPlanDialog'
import { ReplicationDialog } from '../sites/ReplicationDialog'
import { BackupPlanCard } from './BackupPlanCard'
import { ReplicationCard } from './ReplicationCard'

export function DisasterRecoveryPage() {
  const project = useProject()
  const plansQuery = useList('dr-plan', project)
  const replicationsQuery = useList('replication', project)
  return (
    <Page
      title="Disaster recovery"
      actions={
        <>
          <DialogButton label="Create a DR plan" requires="dr-plan:create">
            {(close) => <PlanDialog project={project} onClose={close} />}
          </DialogButton>
          <DialogButton
            label="Create a replication"
            requires="replication:create"
            variant="primary"
          >
            {(close) => <ReplicationDialog project={project} onClose={close} />}
          </DialogButton>
        </>
      }
    >
      <Loaded query={plansQuery}>
        {(plans) => (
          <Loaded query={replicationsQuery}>
            {(replications) => <Cards plans={plans.items} replications={replications.items} />}
          </Loaded>
        )}
      </Loaded>
    </Page>
  )
}

const byName = (first: DrPlan | Replication, second: DrPlan | Replication): number =>
  first.meta.name.localeCompare(second.meta.name)

function Cards({ plans, replications }: { plans: DrPlan[]; replications: Replication[] }) {
  const backupPlans = plans.filter((plan) => !plan.spec.replication)
  if (backupPlans.length + replications.length === 0)
    return (
      <Empty
        text="No plans. A replication keeps copies of VMs in another cluster, seconds behind. A DR plan restores another cluster's VMs from their backups."
        command={
          <CommandLine text="novacron replication create shop --to dr --selector app=shop --rpo 15s" />
        }
      />
    )

  return (
    <div className="grid items-start gap-4 lg:grid-cols-2">
      {replications.toSorted(byName).map((replication) => (
        <ReplicationCard
          key={replication.meta.uid}
          replication={replication}
          plan={plans.find((plan) => plan.spec.replication === replication.meta.name)}
        />
      ))}
      {backupPlans.toSorted(byName).map((plan) => (
        <BackupPlanCard key={plan.meta.uid} plan={plan} />
      ))}
    </div>
  )
}
