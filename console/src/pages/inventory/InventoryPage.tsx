// Every VM that the user can see, as a tree by node or by project, and a search across projects.
import { useState } from 'react'
import { useAllProjects } from '../../api/allProjects'
import { useList } from '../../api/queries'
import { projectOf } from '../../api/refs'
import { useVmSearch } from '../../api/search'
import type { Vm } from '../../api/types'
import { useProject } from '../../app/project'
import { PageLink } from '../../components/cells'
import { useNames } from '../../components/form/choices'
import { bytes, count } from '../../components/format'
import { useDebounced } from '../../components/hooks'
import { Empty, Loaded, Page } from '../../components/Page'
import { StateMark } from '../../components/StateMark'
import { useListState } from '../../components/table/listState'
import { branches, nodeOf, type Branch, type Grouping } from './tree'

/** Larger clusters start with closed branches. */
const OPEN_UP_TO = 200
const RESULTS_MAX = 100

export function InventoryPage() {
  const { q, kind, set } = useListState()
  const [text, setText] = useState(q)
  const query = useDebounced(text.trim())
  const grouping = kind === 'project' ? 'project' : 'node'
  return (
    <Page title="Inventory">
      <div className="mb-3 flex flex-wrap gap-2">
        <input
          type="search"
          className="input min-w-0 flex-1 basis-64 md:max-w-md"
          placeholder="Name, address, MAC, label or notes"
          aria-label="Search all projects"
          maxLength={200}
          data-filter=""
          value={text}
          onChange={({ target: { value } }) => {
            setText(value)
            set({ q: value })
          }}
        />
        {!query && (
          <select
            className="input w-auto"
            aria-label="Group by"
            value={grouping}
            onChange={(event) => set({ kind: event.target.value })}
          >
            <option value="node">By node</option>
            <option value="project">By project</option>
          </select>
        )}
      </div>
      {query ? <Results query={query} /> : <Tree grouping={grouping} />}
    </Page>
  )
}

function Tree({ grouping }: { grouping: Grouping }) {
  const vms = useAllProjects('vm', useProject())
  const names = useNames(grouping)
  return (
    <Loaded query={vms}>
      {(all) => (
        <div className="space-y-2">
          {branches(all, grouping, names).map((branch) => (
            <BranchPanel
              key={`${grouping} ${branch.name}`}
              branch={branch}
              grouping={grouping}
              startsOpen={all.length <= OPEN_UP_TO}
            />
          ))}
        </div>
      )}
    </Loaded>
  )
}

interface BranchProps {
  branch: Branch
  grouping: Grouping
  startsOpen: boolean
}

function BranchPanel({ branch: { name, vms }, grouping, startsOpen }: BranchProps) {
  const [open, setOpen] = useState(startsOpen)
  const nodes = useList('node', '').data?.items
  const node = grouping === 'node' ? nodes?.find(({ meta }) => meta.name === name) : undefined
  const running = vms.filter((vm) => vm.status.state === 'running').length
  return (
    <details
      className="panel"
      data-name={name}
      open={open}
      onToggle={(event) => setOpen(event.currentTarget.open)}
    >
      <summary className="px-3 py-2 *:mr-3">
        <span className="font-semibold">{name || 'No node'}</span>
        {node && <StateMark state={node.status.state} />}
        <span className="text-dim">
          {count(vms.length, 'VM')}
          {vms.length > 0 && `, ${running} running`}
        </span>
      </summary>
      {open && (
        <ul>
          {vms.map((vm) => (
            <VmLine key={vm.meta.uid} vm={vm} grouping={grouping} />
          ))}
        </ul>
      )}
    </details>
  )
}

const LINE = 'flex min-h-9 flex-wrap items-center gap-x-4 border-line px-3 py-1'

function VmLine({ vm, grouping }: { vm: Vm; grouping: Grouping }) {
  return (
    <li className={`${LINE} border-t md:pl-7`} data-name={vm.meta.name}>
      <span className="w-24 shrink-0">
        <StateMark state={vm.status.state} title={vm.status.reason} />
      </span>
      <span className="min-w-0 flex-1 truncate">
        <PageLink to={`/p/${projectOf(vm)}/vms/${vm.meta.name}`}>{vm.meta.name}</PageLink>
      </span>
      <span className="truncate text-dim md:w-40">
        {grouping === 'node' ? projectOf(vm) : nodeOf(vm)}
      </span>
      <span className="w-32 text-right text-dim max-md:hidden">
        {count(vm.spec.cpus, 'CPU')}, {bytes(vm.spec.memory)}
      </span>
    </li>
  )
}

function Results({ query }: { query: string }) {
  return (
    <Loaded query={useVmSearch(query, RESULTS_MAX)}>
      {({ items, total }) =>
        total === 0 ? (
          <Empty text="No VM matches." />
        ) : (
          <>
            <ul className="panel divide-y" aria-label="Results">
              {items.map(({ vm, state, node, field, value }) => (
                <li key={`${vm.project}/${vm.name}`} className={LINE} data-name={vm.name}>
                  <span className="w-24 shrink-0">
                    <StateMark state={state} />
                  </span>
                  <span className="min-w-0 truncate md:w-56">
                    <PageLink to={`/p/${vm.project}/vms/${vm.name}`}>{vm.name}</PageLink>
                  </span>
                  <span className="min-w-0 flex-1 truncate max-md:order-last max-md:basis-full">
                    {field !== 'name' && value}
                  </span>
                  <span className="text-dim">
                    {[vm.project, node].filter(Boolean).join(' on ')}
                  </span>
                </li>
              ))}
            </ul>
            {total > items.length && (
              <p className="mt-2 text-dim">
                The first {items.length} of {total}.
              </p>
            )}
          </>
        )
      }
    </Loaded>
  )
}
