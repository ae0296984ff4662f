// The table for every place that lists VMs.
import { Download } from 'lucide-react'
import { useMemo, useState, type ReactNode } from 'react'
import type { Listing } from '../../api/changes'
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { runIfPermitted } from '../../app/runIfPermitted'
import { Button } from '../../components/Button'
import type { Query } from '../../components/Page'
import { verbsFor, vmState } from '../../components/state'
import { readSort, type Column } from '../../components/table/columns'
import { ObjectList } from '../../components/table/ListPage'
import { useListState, type ListState } from '../../components/table/listState'
import { runVerb } from './actions'
import { BulkMigrateDialog } from './BulkMigrateDialog'
import { vmColumns, vmSignature, vmTexts } from './columns'
import { exportCsv } from './exportCsv'
import { useVmDetails } from './useVmDetails'
import { VmBulk } from './VmBulk'

const STATES = ['running', 'stopped', 'paused', 'failed', 'pending']

interface Props {
  query: Query<Listing<Vm>>
  empty: ReactNode
  /** Adds a column for the project. */
  spansProjects?: boolean
  /** The texts that the filter searches. */
  texts?: (vm: Vm) => string[]
  /** Shown in place of the columns between the name and the actions. */
  detailColumns?: Column<Vm>[]
}

const hasState = (vm: Vm, { state }: ListState) => !state || vmState(vm) === state

/** Its parent is a flex column of limited height, such as a `Page` with `fill`. */
export function VmTable({
  query,
  empty,
  spansProjects = false,
  texts = vmTexts,
  detailColumns,
}: Props) {
  const { sort } = useListState()
  const details = useVmDetails(query.data?.items ?? [], readSort(sort).column === 'cpu')
  const columns = useMemo(() => {
    const all = vmColumns(details, spansProjects)
    if (!detailColumns) return all

    const pick = (...ids: string[]) => all.filter(({ id }) => ids.includes(id))
    return [...pick('state', 'name'), ...detailColumns, ...pick('actions')]
  }, [details, spansProjects, detailColumns])

  // The dialog outlives the selection, because migrated VMs leave a node's table.
  const [migrating, setMigrating] = useState<Vm[]>()

  const start = (row: Vm) => {
    // The row on screen may lag behind the list.
    const vm = query.data?.items.find((item) => item.meta.uid === row.meta.uid)
    if (vm && verbsFor(vm).start)
      runIfPermitted('vm:start', projectOf(vm), () => void runVerb([vm], 'start'))
  }
  return (
    <>
      <ObjectList
        title="VMs"
        id="vms"
        query={query}
        columns={columns}
        texts={texts}
        signature={vmSignature}
        href={(vm) => `/p/${projectOf(vm)}/vms/${vm.meta.name}`}
        keys={{ s: start }}
        where={hasState}
        toolbar={(state, rows) => (
          <>
            <select
              className="input w-auto"
              aria-label="Filter by state"
              value={state.state}
              onChange={(event) => state.set({ state: event.target.value })}
            >
              <option value="">Any state</option>
              {STATES.map((item) => (
                <option key={item}>{item}</option>
              ))}
            </select>
            <Button
              variant="quiet"
              disabled={!rows || details.isLoading}
              onClick={rows && (() => exportCsv(rows, details))}
            >
              <Download size={14} aria-hidden="true" /> Download CSV
            </Button>
          </>
        )}
        bulk={(vms, clear) => (
          <VmBulk vms={vms} onMigrate={() => setMigrating(vms)} onDone={clear} />
        )}
        empty={empty}
      />
      {migrating && <BulkMigrateDialog vms={migrating} onClose={() => setMigrating(undefined)} />}
    </>
  )
}
