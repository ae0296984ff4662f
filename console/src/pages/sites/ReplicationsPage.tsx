// The list of replications to and from other sites.
import { useList } from '../../api/queries'
import { projectOf, refOf } from '../../api/refs'
import type { Replication } from '../../api/types'
import { useProject } from '../../app/project'
import { PageLink } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { DialogButton } from '../../components/form/DialogButton'
import { interval } from '../../components/format'
import { Empty } from '../../components/Page'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import { StateMark } from '../../components/StateMark'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { ReplicationDialog } from './ReplicationDialog'

const href = (replication: Replication): string =>
  `/p/${projectOf(replication)}/replications/${replication.meta.name}`

/** `to dr` at the source, and `from primary` at the other site. */
export const direction = ({ spec, status }: Replication): string =>
  `${status.ownership?.role === 'source' ? 'to' : 'from'} ${spec.site}`

const COLUMNS: Column<Replication>[] = [
  {
    id: 'state',
    title: 'State',
    width: '8rem',
    narrow: true,
    sort: ({ status }) => status.state,
    cell: ({ status }) => <StateMark state={status.state} title={status.reason} />,
  },
  {
    id: 'name',
    title: 'Name',
    narrow: true,
    sort: ({ meta }) => meta.name,
    cell: (replication) => <PageLink to={href(replication)}>{replication.meta.name}</PageLink>,
  },
  { id: 'direction', title: 'Direction', width: '12rem', sort: direction, cell: direction },
  {
    id: 'vms',
    title: 'VMs',
    width: '4rem',
    right: true,
    cell: ({ status }) => status.health?.vms.length ?? 0,
  },
  { id: 'rpo', title: 'RPO', width: '5rem', right: true, cell: ({ spec }) => interval(spec.rpo) },
  {
    id: 'actions',
    title: '',
    width: '3rem',
    narrow: true,
    right: true,
    cell: (replication) => (
      <RowMenu
        name={replication.meta.name}
        actions={[deleteAction(refOf('replication', replication))]}
      />
    ),
  },
]

export function ReplicationsPage() {
  const project = useProject()
  return (
    <ListPage
      title="Replications"
      id="replications"
      query={useList('replication', project)}
      columns={COLUMNS}
      href={href}
      texts={({ spec, status }) => [
        status.state,
        spec.site,
        ...(status.health?.vms ?? []).map((vm) => vm.name),
      ]}
      signature={({ status }) => status.state}
      actions={
        <DialogButton label="Create a replication" requires="replication:create" variant="primary">
          {(close) => <ReplicationDialog project={project} onClose={close} />}
        </DialogButton>
      }
      empty={
        <Empty
          text="No replications. A replication keeps standby copies of VMs in another cluster, seconds behind."
          command={
            <CommandLine text="novacron replication create shop --to dr --selector app=shop --rpo 15s" />
          }
        />
      }
    />
  )
}
