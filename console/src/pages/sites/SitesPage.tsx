// The clusters that this project is paired with.
import { useState } from 'react'
import { useList } from '../../api/queries'
import { projectOf, refOf } from '../../api/refs'
import type { Site } from '../../api/types'
import { useProject } from '../../app/project'
import { Ago, Dash, nameColumn } from '../../components/cells'
import { CommandLine } from '../../components/Copy'
import { DialogButton } from '../../components/form/DialogButton'
import { FormDialog } from '../../components/form/FormDialog'
import { Empty } from '../../components/Page'
import { deleteAction, RowMenu } from '../../components/RowMenu'
import { StateMark } from '../../components/StateMark'
import type { Column } from '../../components/table/columns'
import { ListPage } from '../../components/table/ListPage'
import { allowStarts } from './requests'
import { SiteDialog } from './SiteDialog'

function addresses({ spec, status }: Site): string {
  const given = spec.addresses
  return (given.length > 0 ? given : (status.pairing?.peer_addresses ?? [])).join(', ')
}

function AllowStarts({ site, onClose }: { site: Site; onClose: () => void }) {
  const { name } = site.meta
  return (
    <FormDialog
      title={`Start VMs without ${name}?`}
      submit="Allow starts"
      danger
      onSubmit={() => allowStarts(site)}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            After a cold start, replicated VMs wait until {name} confirms that it has not taken them
            over. If it has, both will run.
          </p>
          <CommandLine text={`novacron site allow-starts ${name}`} />
        </>
      )}
    </FormDialog>
  )
}

function Actions({ site }: { site: Site }) {
  const [dialog, setDialog] = useState<'edit' | 'allow'>()
  const close = () => setDialog(undefined)
  return (
    <>
      <RowMenu
        name={site.meta.name}
        actions={[
          { label: 'Edit', requires: 'site:update', onSelect: () => setDialog('edit') },
          {
            label: 'Allow starts',
            requires: 'site:allow-starts',
            onSelect: () => setDialog('allow'),
          },
          deleteAction(refOf('site', site)),
        ]}
      />
      {dialog === 'edit' && <SiteDialog project={projectOf(site)} subject={site} onClose={close} />}
      {dialog === 'allow' && <AllowStarts site={site} onClose={close} />}
    </>
  )
}

const COLUMNS: Column<Site>[] = [
  {
    id: 'state',
    title: 'State',
    width: '9rem',
    narrow: true,
    sort: ({ status }) => status.state,
    cell: ({ status }) => <StateMark state={status.state} title={status.reason} />,
  },
  nameColumn(),
  {
    id: 'addresses',
    title: 'Addresses',
    width: '24rem',
    cell: (site) =>
      site.status.reason ? (
        <span className="text-bad" title={site.status.reason}>
          {site.status.reason}
        </span>
      ) : (
        addresses(site) || <Dash />
      ),
  },
  {
    id: 'since',
    title: 'Since',
    width: '8rem',
    right: true,
    cell: ({ status }) => <Ago time={status.link?.changed_at} />,
  },
  {
    id: 'actions',
    title: '',
    width: '3rem',
    narrow: true,
    right: true,
    cell: (site) => <Actions site={site} />,
  },
]

export function SitesPage() {
  const project = useProject()
  return (
    <ListPage
      title="Sites"
      id="sites"
      query={useList('site', project)}
      columns={COLUMNS}
      signature={({ status }) => status.state}
      actions={
        <>
          <DialogButton label="Create a token" requires="site:create">
            {(close) => <SiteDialog project={project} subject="invite" onClose={close} />}
          </DialogButton>
          <DialogButton label="Add a site" requires="site:create" variant="primary">
            {(close) => <SiteDialog project={project} subject="add" onClose={close} />}
          </DialogButton>
        </>
      }
      empty={
        <Empty
          text="No sites. To replicate VMs to another cluster, create a token in one of the two, and add a site with it in the other."
          command={<CommandLine text="novacron site token create" />}
        />
      }
    />
  )
}
