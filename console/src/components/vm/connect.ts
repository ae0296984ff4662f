// Commands and addresses for connecting to a VM.
import type { PortForward, Vm } from '../../api/types'
import { supports } from './driver'

export interface ConnectLine {
  label: string
  text: string
}

/** `here` is the console's host name, used for ports that listen on all addresses. */
export function connectLines(vm: Vm, here: string): ConnectLine[] {
  const ports = (vm.spec.nics ?? []).flatMap((nic) => nic.ports)
  const lines: ConnectLine[] = []
  const { cloud_init: cloudInit } = vm.spec
  if (cloudInit?.ssh_keys.length)
    lines.push({ label: 'SSH, from anywhere', text: `novacron ssh ${vm.meta.name}` })
  for (const address of optional(vm).host_addresses ?? [])
    lines.push({ label: `Address from node ${vm.status.placement?.node ?? ''}`, text: address })
  for (const port of ports) {
    if (port.guest === 22 && port.protocol !== 'udp')
      lines.push({
        label: `Host port ${port.host} forwards to SSH`,
        text: `ssh -p ${port.host} ${userOf(vm)}@${hostOf(port, here)}`,
      })
    else if ([80, 8080, 3000, 8000].includes(port.guest) && port.protocol !== 'udp')
      lines.push({
        label: `Host port ${port.host} forwards to ${port.guest}`,
        text: `http://${bracketed(hostOf(port, here))}:${port.host}`,
      })
    else
      lines.push({
        label: `Host port ${port.host} forwards to ${port.guest}/${port.protocol}`,
        text: `${bracketed(hostOf(port, here))}:${port.host}`,
      })
  }
  // The agent does not report which NIC has an address, so offer SSH only if all NICs are bridged.
  const nics = vm.status.runtime?.nics ?? []
  const outside = nics.length > 0 && nics.every((nic) => nic.bridge)
  for (const address of bridgedAddresses(vm).filter((address) => !isPrivate(vm, address)))
    if (outside && !address.startsWith('fe80:'))
      lines.push({ label: 'Bridged address', text: `ssh ${userOf(vm)}@${address}` })
    else lines.push({ label: 'Guest address', text: address })
  // An image that installs its guest agent is a cloud image, whose passwords are locked.
  const locked = installsAgent(vm) && !cloudInit?.password && !cloudInit?.user_data
  if (supports(vm, 'console') && !locked)
    lines.push({ label: 'Serial console', text: `novacron console ${vm.meta.name}` })
  else if (supports(vm, 'exec'))
    lines.push({ label: 'Run a command', text: `novacron exec ${vm.meta.name} -- hostname` })
  return lines
}

/** QEMU's user-mode network. Every guest gets the same addresses in it, and none is reachable from outside. */
const USER_NETWORK = /^(10\.0\.2\.|fec0:)/

function bridgedAddresses(vm: Vm): string[] {
  const { nics = [], agent } = vm.status.runtime ?? {}
  if (!nics.some((nic) => nic.bridge)) return []
  const addresses = agent?.addresses ?? []
  return nics.every((nic) => nic.bridge)
    ? addresses
    : addresses.filter((address) => !USER_NETWORK.test(address))
}

/** The server omits empty lists. */
const optional = (vm: Vm): Partial<Vm['status']> => vm.status

/** The addresses of the VM's ports. */
const assignedAddresses = (vm: Vm): string[] => optional(vm).addresses ?? []

/** The VM's first address on a managed network, which answers only inside that network. */
export const privateAddress = (vm: Vm): string | undefined => optional(vm).private_addresses?.[0]

const isPrivate = (vm: Vm, address: string): boolean =>
  optional(vm).private_addresses?.includes(address) === true

const installsAgent = (vm: Vm): boolean => (vm.spec.cloud_init?.guest_agent ?? 'skip') !== 'skip'

/** What the guest agent reports, or how far its installation is. */
export function guestText(vm: Vm): string {
  const { agent, agent_installation: installation } = vm.status.runtime ?? {}
  if (agent) return [agent.os, agent.hostname].filter(Boolean).join(', ') || 'agent connected'
  if (installation?.state === 'retrying')
    return `installing the guest agent failed and is retried: ${installation.error ?? ''}`
  if (installation) return 'installing the guest agent'
  return installsAgent(vm) && vm.status.state === 'running'
    ? 'waiting for the guest agent'
    : 'no guest agent'
}

/** Where the VM is reachable from outside: its addresses on bridges, then its forwarded ports as `host:port`. */
export function endpoints(vm: Vm, here: string): string[] {
  const ports = (vm.spec.nics ?? []).flatMap((nic) => nic.ports)
  const assigned = assignedAddresses(vm)
  const own = assigned.length > 0 ? assigned : bridgedAddresses(vm)
  return [
    ...own.filter((address) => !isPrivate(vm, address)),
    ...ports.map(
      (port) =>
        `${bracketed(hostOf(port, here))}:${port.host}${port.protocol === 'udp' ? '/udp' : ''}`,
    ),
  ]
}

export const UNKNOWN_ADDRESS = 'unknown (no guest agent)'

/** Without a guest agent, the DHCP address of a bridged guest is unknown. */
export function addressUnknown(vm: Vm): boolean {
  const { runtime } = vm.status
  return !runtime?.agent && runtime?.nics.some((nic) => nic.bridge) === true
}

/** The addresses that the guest agent reports, or else those of the VM's ports. */
export function addressText(vm: Vm): string {
  if (!vm.status.runtime?.agent && assignedAddresses(vm).length > 0)
    return assignedAddresses(vm).join(', ')
  return addressUnknown(vm)
    ? UNKNOWN_ADDRESS
    : vm.status.runtime?.agent?.addresses.join(', ') || '–'
}

function hostOf(port: PortForward, here: string): string {
  const address = port.address ?? '127.0.0.1'
  return address === '0.0.0.0' || address === '::' ? here : address
}

function bracketed(host: string): string {
  return host.includes(':') ? `[${host}]` : host
}

/** Cloud images name their first user after themselves. */
function userOf(vm: Vm): string {
  const image = vm.spec.image ?? ''
  const known = ['debian', 'ubuntu', 'fedora', 'rocky', 'almalinux', 'arch']
  return known.find((name) => image.startsWith(name)) ?? 'root'
}
