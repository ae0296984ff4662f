// The two sites of a replication, and whether the other one answers.
import { useObject } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { Replication, Site } from '../../api/types'
import { Ago } from '../../components/cells'
import { SiteDiagram } from '../../components/dr/SiteDiagram'
import { StateMark } from '../../components/StateMark'

type Link = Site['status']['link']

/** What is known of the connection to the other site. */
export function useSiteLink(replication: Replication): Link {
  return useObject('site', projectOf(replication), replication.spec.site).data?.status.link
}

/** Whether nothing is known that would stop a planned failover to this site. */
export function canPlanFailover({ status }: Replication, link: Link): boolean {
  const vms = (status.health?.vms ?? []).filter((vm) => !vm.left_at)
  const wouldStart = vms.every((vm) => !vm.standby?.start_error)
  return status.ownership?.role === 'standby' && Boolean(link) && !link?.error && wouldStart
}

export function ReplicationSites({ replication }: { replication: Replication }) {
  const link = useSiteLink(replication)
  const role = replication.status.ownership?.role
  const direction = role === 'source' ? 'out' : role === 'standby' ? 'in' : 'none'
  return (
    <SiteDiagram
      ownRole={role ?? 'unknown role'}
      flow={link?.error ? 'none' : direction}
      otherKind="Site"
      otherName={replication.spec.site}
      otherState={<LinkState link={link} />}
    />
  )
}

function LinkState({ link }: { link: Link }) {
  if (!link) return <StateMark state="unknown" />
  if (!link.error) return <StateMark state="connected" word="answers" />
  return (
    <>
      <StateMark state="failed" word="no answer" title={link.error} />
      <div className="text-xs text-dim">
        noticed <Ago time={link.changed_at} />
      </div>
    </>
  )
}
