// Cluster imbalance and the proposed migrations, which run only when the user applies them.
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { applyBalance } from '../../api/actions'
import { request } from '../../api/client'
import type { Balance } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { notifyError } from '../../components/notices'
import { Loaded, Page, Panel } from '../../components/Page'
import { sentence } from '../../components/Problem'
import { Moves } from './Moves'

/** The watch stream does not cover this result, so the page polls. */
const POLL_MS = 10_000

export function PlacementPage() {
  const query = useQuery({
    queryKey: ['balance'],
    queryFn: ({ signal }) => request<Balance>('GET', '/v1/cluster/balance', { signal }),
    refetchInterval: POLL_MS,
  })
  return (
    <Page title="Scheduler">
      <Loaded query={query}>{(balance) => <Proposal balance={balance} />}</Loaded>
    </Page>
  )
}

function Proposal({ balance }: { balance: Balance }) {
  const [busy, setBusy] = useState(false)
  const apply = () => {
    setBusy(true)
    applyBalance()
      .catch((error: unknown) => notifyError('Cannot balance the nodes', error))
      .finally(() => setBusy(false))
  }
  return (
    <Panel title={sentence(balance.summary)}>
      <p className="mb-3 text-dim">Imbalance is the average difference between nodes in the share of CPUs or memory that is allocated.</p>
      {balance.moves.length > 0 && (
        <>
          <Moves moves={balance.moves} label="Proposed migrations" />
          <button type="button" className="btn btn-primary mb-4" disabled={busy} onClick={apply}>
            Apply
          </button>
        </>
      )}
      <CommandLine text={`novacron cluster balance${balance.moves.length > 0 ? ' --apply' : ''}`} />
    </Panel>
  )
}
