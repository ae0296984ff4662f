// The cluster settings that limit what guests reach through their host, and each node's links.
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { request } from '../../api/client'
import type { Schemas } from '../../api/requestTypes'
import { Checkbox } from '../../components/form/Checkbox'
import { DialogButton } from '../../components/form/DialogButton'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { DetailList, Loaded, Panel } from '../../components/Page'

const PATH = '/v1/cluster/settings'
const REFRESH_MS = 3000

interface Member {
  meta: { name: string }
  status: Schemas['MemberStatus']
}

export function GuestEgress() {
  const query = useQuery({
    queryKey: ['cluster-settings'],
    queryFn: ({ signal }) => request<Schemas['ClusterSettings']>('GET', PATH, { signal }),
    staleTime: 0,
  })
  return (
    <Panel title="Guest egress">
      <Loaded query={query} rows={2}>
        {(settings) => (
          <>
            <p className="mb-4">
              {settings.restrict_egress
                ? 'Guests leave their host only by the allowed links, and reach neither storage, BMCs nor the cluster’s ports.'
                : 'Guests can reach storage, BMCs and the cluster’s ports with their host’s address.'}
            </p>
            {settings.restrict_egress && <Links />}
            <DialogButton label="Change egress …" requires="cluster:update" className="mt-4">
              {(close) => (
                <EgressDialog settings={settings} onChanged={query.refetch} onClose={close} />
              )}
            </DialogButton>
          </>
        )}
      </Loaded>
    </Panel>
  )
}

interface DialogProps {
  settings: Schemas['ClusterSettings']
  onChanged: () => Promise<unknown>
  onClose: () => void
}

function EgressDialog({ settings, onChanged, onClose }: DialogProps) {
  const [isRestricted, setRestricted] = useState(settings.restrict_egress ?? false)
  const [links, setLinks] = useState(settings.egress_links?.join(', ') || 'default')
  const submit = () => {
    const egress_links = links.split(/[\s,]+/).filter(Boolean)
    const body = { restrict_egress: isRestricted, egress_links }
    return request('PATCH', PATH, { body }).then(() => onChanged())
  }

  return (
    <FormDialog title="Change guest egress" submit="Save" onSubmit={submit} onClose={onClose}>
      {(problem) => (
        <>
          <Checkbox label="Restrict egress" checked={isRestricted} onChange={setRestricted} />
          <TextField
            label="Allowed links"
            hint="Names of the hosts’ links; “default” is that of the default route. Connections through other links end at once."
            value={links}
            onChange={(event) => setLinks(event.target.value)}
            error={errorAt(problem, 'egress_links')}
          />
        </>
      )}
    </FormDialog>
  )
}

function Links() {
  const query = useQuery({
    queryKey: ['egress-members'],
    queryFn: ({ signal }) => request<{ items: Member[] }>('GET', '/v1/members', { signal }),
    refetchInterval: REFRESH_MS,
  })
  return (
    <Loaded query={query} rows={2}>
      {({ items }) => (
        <DetailList
          details={items.map(({ meta, status: { egress } }) => [
            meta.name,
            <span key={meta.name} className={egress?.error ? 'text-warn' : undefined}>
              {egress ? (egress.error ?? (egress.links.join(', ') || 'no link')) : 'no report'}
            </span>,
          ])}
        />
      )}
    </Loaded>
  )
}
