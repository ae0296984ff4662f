// Cluster members, their voting status and reachability, the quorum's failure tolerance, and the operations on all hosts.
import { useQuery } from '@tanstack/react-query'
import { Link } from '@tanstack/react-router'
import { useState } from 'react'
import { request } from '../../api/client'
import { useList, useSystemRole } from '../../api/queries'
import type { ClusterView, MemberView } from '../../api/types'
import { Button } from '../../components/Button'
import { Dash } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { DialogButton } from '../../components/form/DialogButton'
import { Loaded, Page, Panel } from '../../components/Page'
import { sentence } from '../../components/sentences'
import { StateMark } from '../../components/StateMark'
import { AddNode } from './AddNode'
import { HostOperations } from './HostOperations'
import { MemberMenu } from './MemberMenu'
import { NameDialog } from './NameDialog'
import { Version } from './Version'

/** The watch stream does not cover member reachability, so the page polls. */
const POLL_MS = 3000

export function ClusterPage() {
  const [adding, setAdding] = useState(false)
  const hasSystemRole = useSystemRole()
  const query = useQuery({
    queryKey: ['cluster'],
    queryFn: ({ signal }) => request<ClusterView>('GET', '/v1/cluster', { signal }),
    refetchInterval: POLL_MS,
  })
  return (
    <Page
      title="Quorum"
      actions={
        <>
          <DialogButton label="Name the cluster" requires="cluster:update">
            {(close) => <NameDialog onClose={close} />}
          </DialogButton>
          <Button
            variant="primary"
            requires={{ permission: 'join-token:create', system: true }}
            onClick={() => setAdding(true)}
          >
            Add a node
          </Button>
        </>
      }
    >
      <div className="space-y-4">
        <Loaded query={query}>{(view) => <Members view={view} />}</Loaded>
        {hasSystemRole && <HostOperations />}
      </div>
      {adding && <AddNode onClose={() => setAdding(false)} />}
    </Page>
  )
}

function Members({ view }: { view: ClusterView }) {
  const nodes = new Set((useList('node', '').data?.items ?? []).map((node) => node.meta.name))
  return (
    <Panel title={sentence(view.summary)}>
      <p className="mb-3 text-dim">
        Changes require a quorum: more than half of the voters. Without quorum, guests keep running.
      </p>
      <table className="mb-4 w-full text-left" aria-label="Members">
        <thead className="text-dim">
          <tr>
            <th className="py-1 pr-4 font-medium">Name</th>
            <th className="py-1 pr-4 font-medium">State</th>
            <th className="py-1 pr-4 font-medium">Voter</th>
            <th className="py-1 pr-4 font-medium max-md:hidden">Role</th>
            <th
              className="py-1 pr-4 text-right font-medium"
              title="Replication lag in Raft log entries"
            >
              Lag
            </th>
            <th className="w-full py-1 font-medium max-md:hidden">Address</th>
            <th>
              <span className="sr-only">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody className="divide-y divide-line">
          {view.members.map((member) => (
            <MemberRow key={member.number} member={member} hasNode={nodes.has(member.name)} />
          ))}
        </tbody>
      </table>
      {view.version && <Version version={view.version} />}
      <CommandLine text="novacron cluster status" />
    </Panel>
  )
}

function MemberRow({ member, hasNode }: { member: MemberView; hasNode: boolean }) {
  const { name, voter, role, lag, leader, address } = member
  return (
    <tr data-member={name}>
      <td className="py-1.5 pr-4 whitespace-nowrap">
        {hasNode ? (
          <Link to="/nodes/$name" params={{ name }} className="link">
            {name}
          </Link>
        ) : (
          name
        )}
      </td>
      <td className="py-1.5 pr-4">
        <State member={member} />
      </td>
      <td className="py-1.5 pr-4">{voter ? 'yes' : 'no'}</td>
      <td className="py-1.5 pr-4 max-md:hidden">{role}</td>
      <td className="py-1.5 pr-4 text-right tabular-nums">
        {leader || lag == null ? <Dash /> : lag}
      </td>
      <td className="py-1.5 max-md:hidden">{address || <Dash />}</td>
      <td>
        <MemberMenu member={member} />
      </td>
    </tr>
  )
}

function State({ member: { leader, reachable, awaited } }: { member: MemberView }) {
  if (leader) return <StateMark state="ready" word="leader" />
  if (awaited) return <StateMark state="pending" word="restarting" />
  if (reachable == null) return <Dash />
  return reachable ? <StateMark state="ready" word="reachable" /> : <StateMark state="lost" />
}
