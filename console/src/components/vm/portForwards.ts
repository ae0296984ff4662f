// Parses a VM's port forwards as the CLI writes them.
import type { PortForward } from '../../api/types'
import { splitList } from '../form/parse'

/** Parses `[ADDR:]HOST:GUEST[/udp]`, separated by spaces or commas. Returns an error message for invalid input. */
export function readPorts(text: string): PortForward[] | string {
  const ports: PortForward[] = []
  for (const word of splitList(text)) {
    const match = /^(?:(\[[0-9a-f:.]+\]|[0-9.]+):)?(\d{1,5}):(\d{1,5})(?:\/(tcp|udp))?$/i.exec(word)
    const host = Number(match?.[2])
    const guest = Number(match?.[3])
    if (!match || !isPort(host) || !isPort(guest))
      return `“${word}” is not a port forward; write HOST:GUEST, such as 8080:80`
    const port: PortForward = {
      host,
      guest,
      protocol: match[4]?.toLowerCase() === 'udp' ? 'udp' : 'tcp',
    }
    if (match[1]) port.address = match[1].replace(/[[\]]/g, '')
    ports.push(port)
  }
  return ports
}

function isPort(port: number): boolean {
  return port >= 1 && port <= 65535
}
