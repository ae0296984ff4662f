// The NICs of a node's host.
import type { Node } from '../../api/types'
import { nicsOf, nicUsage } from '../../components/node/nics'
import { Panel } from '../../components/Page'
import { StateMark } from '../../components/StateMark'
import { Rows } from '../../components/table/Rows'

const speedText = (mbps: number): string =>
  mbps >= 1000 ? `${mbps / 1000} Gbit/s` : `${mbps} Mbit/s`

export function NodeNics({ node }: { node: Node }) {
  const nics = nicsOf(node)
  if (nics.length === 0) return null
  return (
    <Panel title="NICs" className="overflow-x-auto lg:col-span-2">
      <Rows
        label="NICs"
        titles={['Name', 'MAC', 'Link', 'Speed', 'Use']}
        rows={nics.map((nic) => [
          nic.name,
          [
            nic.name,
            nic.mac,
            // A free NIC without a link is no fault.
            <StateMark
              key="link"
              state={nic.link === 'down' && nic.usage === 'free' ? 'unused' : nic.link}
              word={nic.link}
            />,
            nic.speed_mbps ? speedText(nic.speed_mbps) : '–',
            nicUsage(nic),
          ],
        ])}
      />
    </Panel>
  )
}
