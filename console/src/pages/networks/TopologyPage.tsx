// A project's networks as diagrams: the way out, the network as a bus, and its VMs grouped by node.
import { Link } from '@tanstack/react-router'
import { Globe, Router, Server } from 'lucide-react'
import { useList } from '../../api/queries'
import type { FloatingIp, Network, Port, Vm } from '../../api/types'
import { useProject } from '../../app/project'
import { lanLink } from '../../components/lanLink'
import { Loaded, Page, Panel } from '../../components/Page'
import { vmState } from '../../components/state'
import { StateMark } from '../../components/StateMark'
import { ConnectionCheck } from './ConnectionCheck'

/** A diagram shows at most this many NICs per node. */
const SHOWN = 24

interface Attachment {
  key: string
  vm: Vm
  port?: Port
}

function attachmentsByNode(network: Network, vms: Vm[], ports: Port[]): [string, Attachment[]][] {
  const own = new Map(
    ports
      .filter((port) => port.spec.network_uid === network.meta.uid)
      .map((port) => [`${port.spec.vm_uid}/${port.spec.nic}`, port]),
  )
  const nodes = new Map<string, Attachment[]>()
  for (const vm of vms)
    for (const [index, nic] of (vm.spec.nics ?? []).entries()) {
      if (nic.network !== network.meta.name) continue
      const [node, key] = [vm.status.placement?.node ?? 'not scheduled', `${vm.meta.uid}/${index}`]
      const list = nodes.get(node) ?? []
      list.push({ key, vm, port: own.get(key) })
      nodes.set(node, list)
    }
  return [...nodes].sort(([a], [b]) => a.localeCompare(b))
}

/** A diagram that lacks one of its lists would be wrong, so they load and fail together. */
function useTopology(project: string) {
  const networks = useList('network', project)
  const vms = useList('vm', project)
  const ports = useList('port', project)
  const floating = useList('floating-ip', project)
  const lists = [networks, vms, ports, floating]

  return {
    data: networks.data &&
      vms.data &&
      ports.data &&
      floating.data && {
        networks: networks.data.items,
        vms: vms.data.items,
        ports: ports.data.items,
        floating: floating.data.items,
      },
    error: lists.find((list) => list.error)?.error ?? null,
    refetch: () => Promise.all(lists.map((list) => list.refetch())),
  }
}

export function TopologyPage() {
  const project = useProject()
  const topology = useTopology(project)
  return (
    <Page title="Topology">
      <div className="space-y-4">
        <ConnectionCheck project={project} />
        <Loaded query={topology}>
          {({ networks, vms, ports, floating }) =>
            networks.map((network) => (
              <Diagram
                key={network.meta.uid}
                network={network}
                nodes={attachmentsByNode(network, vms, ports)}
                floating={floating.filter(
                  (ip) => ip.status.binding?.network_uid === network.meta.uid,
                )}
              />
            ))
          }
        </Loaded>
      </div>
    </Page>
  )
}

function gatewayText(network: Network): string {
  const { spec, status } = network
  if (spec.kind === 'user') return 'NAT in each guest’s own process'
  if (spec.kind === 'bridge')
    return `${lanLink(network)}${spec.vlan ? `, VLAN ${spec.vlan}` : ''}${spec.filter ? ', filtered' : ''}`
  return status.gateway?.node ? `NAT on node ${status.gateway.node}` : 'no gateway'
}

function Diagram({
  network,
  nodes,
  floating,
}: {
  network: Network
  nodes: [string, Attachment[]][]
  floating: FloatingIp[]
}) {
  const { meta, spec, status } = network
  const box = 'flex items-center gap-1.5 rounded-md border border-line-strong px-2.5 py-1'
  if (nodes.length === 0)
    return (
      <Panel title={meta.name}>
        <p className="text-dim">No VM is on this network.</p>
      </Panel>
    )
  return (
    <Panel title={meta.name} actions={<StateMark state={status.state} title={status.reason} />}>
      <div className="flex items-center">
        <span className={box}>
          <Globe size={14} aria-hidden="true" /> {spec.kind === 'bridge' ? 'LAN' : 'Outside'}
        </span>
        <span className="w-8 border-t border-line-strong" />
        <span className={box}>
          <Router size={14} aria-hidden="true" /> {gatewayText(network)}
        </span>
      </div>
      <div className="ml-40 border-l border-line-strong py-1.5 pl-2 text-dim">
        {[spec.subnet, spec.subnet6, spec.router && `router ${spec.router}`]
          .filter(Boolean)
          .join(' · ') || '\u00a0'}
      </div>
      <div className="overflow-x-auto">
        <div
          className={`flex min-w-fit gap-4 border-t-4 ${spec.kind === 'user' ? 'border-dashed border-line-strong' : 'border-accent'}`}
        >
          {nodes.map(([node, attachments]) => (
            <div key={node} className="w-64 shrink-0">
              <div className="ml-5 h-4 border-l border-line-strong" />
              <div className="rounded-md border border-line-strong">
                <p className="flex items-center gap-1.5 px-2.5 py-1 text-dim">
                  <Server size={14} aria-hidden="true" /> {node}
                </p>
                <ul>
                  {attachments.slice(0, SHOWN).map((item) => (
                    <Guest key={item.key} attachment={item} floating={floating} />
                  ))}
                </ul>
                {attachments.length > SHOWN && (
                  <p className="border-t border-line px-2.5 py-1 text-dim">
                    and {attachments.length - SHOWN} more
                  </p>
                )}
              </div>
            </div>
          ))}
        </div>
      </div>
    </Panel>
  )
}

function Guest({
  attachment: { vm, port },
  floating,
}: {
  attachment: Attachment
  floating: FloatingIp[]
}) {
  const project = useProject()
  const { name } = vm.meta
  const external = floating.flatMap(({ spec }) => [
    ...(spec.vm === name ? [spec.address] : []),
    ...(spec.virtual_address &&
    port?.spec.allowed_addresses.includes(`${spec.virtual_address.address}/32`)
      ? [`${spec.address} (shared)`]
      : []),
    ...spec.forwards
      .filter((forward) => forward.vm === name)
      .map((forward) => `${spec.address}:${forward.port}`),
  ])
  return (
    <li className="space-y-0.5 border-t border-line px-2.5 py-1.5">
      <p className="flex justify-between gap-2">
        <Link
          to="/p/$project/vms/$name"
          params={{ project, name }}
          className="truncate font-medium hover:text-accent"
        >
          {name}
        </Link>
        <StateMark state={vmState(vm)} />
      </p>
      {port && (
        <p className="truncate text-dim">
          {[port.spec.ipv4, port.spec.security_groups.join(', ')].filter(Boolean).join(' · ')}
        </p>
      )}
      {external.map((address) => (
        <p key={address} className="flex items-center gap-1.5 text-accent">
          <Globe size={12} aria-hidden="true" /> {address}
        </p>
      ))}
    </li>
  )
}
