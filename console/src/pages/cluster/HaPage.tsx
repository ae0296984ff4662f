// The cluster's high availability settings.
import { Page } from '../../components/Page'
import { Evacuation } from './Evacuation'
import { HighAvailability } from './HighAvailability'

export function HaPage() {
  return (
    <Page title="High availability">
      <p className="mb-3 text-dim">
        When a node fails, its HA VMs restart on other nodes. Turn HA on for a VM on its Hardware
        tab.
      </p>
      <div className="space-y-4">
        <HighAvailability />
        <Evacuation />
      </div>
    </Page>
  )
}
