// Project settings, browser preferences, account settings and cluster information.
import { useQuery } from '@tanstack/react-query'
import { withBase } from '../../api/base'
import { usePermission } from '../../api/permissions'
import { sessionQuery, systemQuery } from '../../api/queries'
import { setTheme, useTheme, type Theme } from '../../app/theme'
import { SelectField } from '../../components/form/Field'
import { bytes, dateTime } from '../../components/format'
import { DetailList, Loaded, Page, Panel } from '../../components/Page'
import { AccountPanel } from './AccountPanel'
import { ClusterCa } from './ClusterCa'
import { GuestEgress } from './GuestEgress'
import { OverlayEncryption } from './OverlayEncryption'
import { DataKey } from './DataKey'
import { ProjectSettings } from './ProjectSettings'
import { StateBackup } from './StateBackup'

export function SettingsPage() {
  const theme = useTheme()
  const system = useQuery(systemQuery)
  const { data: session } = useQuery(sessionQuery)
  const canReadCluster = usePermission('cluster:read').allowed
  return (
    <Page title="Settings">
      <div className="grid gap-4 lg:grid-cols-2">
        <ProjectSettings />
        <Panel title="This browser">
          <div className="max-w-60">
            <SelectField
              label="Theme"
              value={theme}
              onChange={(event) => setTheme(event.target.value as Theme)}
              options={[
                { value: 'system', label: 'System' },
                { value: 'light', label: 'Light' },
                { value: 'dark', label: 'Dark' },
              ]}
            />
          </div>
          <p className="mt-4 text-dim">
            Signed in as {session?.user}
            {session?.expires && ` until ${dateTime(session.expires)}`}.
          </p>
        </Panel>
        <Panel title="NovaCron">
          <Loaded query={system} rows={4}>
            {(details) => (
              <DetailList
                details={[
                  ['Version', details.version],
                  ['This node', details.node],
                  ['Hosts', details.simulated ? 'simulated' : 'real'],
                  ['State store disk', `${bytes(details.store_free)} free`],
                  [
                    'API',
                    <a key="api" className="link" href={withBase('/v1/openapi.json')}>
                      OpenAPI document
                    </a>,
                  ],
                ]}
              />
            )}
          </Loaded>
        </Panel>
        {session?.account?.kind === 'person' && <AccountPanel account={session.account} />}
        {canReadCluster && <DataKey />}
        {canReadCluster && <ClusterCa />}
        {canReadCluster && <OverlayEncryption />}
        {canReadCluster && <GuestEgress />}
        <StateBackup />
      </div>
    </Page>
  )
}
