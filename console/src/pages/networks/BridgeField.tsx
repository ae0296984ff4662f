// The field for a host bridge, which offers the bridges that the nodes report.
import { useState, type ComponentProps } from 'react'
import { useList } from '../../api/queries'
import { SelectField, TextField } from '../../components/form/Field'

/** No link has this name. */
const OTHER = '/'
const HINT =
  'An existing Linux bridge on the nodes. Guests get addresses from the LAN’s DHCP server'

type Props = Pick<ComponentProps<typeof TextField>, 'error'> & {
  value: string
  onChange: (event: { target: { value: string } }) => void
}

export function BridgeField(field: Props) {
  const nodes = (useList('node', '').data?.items ?? []).filter((node) => node.status.report)
  const [typing, setTyping] = useState(false)
  const bridgesOf = (report?: { bridges?: string[] } | null) => report?.bridges ?? []
  const bridges = [...new Set(nodes.flatMap((node) => bridgesOf(node.status.report)))].sort()
  if (typing || bridges.length === 0)
    return <TextField label="Bridge" placeholder="br0" hint={HINT} {...field} />
  const label = (bridge: string) => {
    const having = nodes.filter((node) => bridgesOf(node.status.report).includes(bridge))
    return nodes.length > 1 ? `${bridge} (on ${having.length} of ${nodes.length} nodes)` : bridge
  }
  return (
    <SelectField
      label="Bridge"
      hint={HINT}
      {...field}
      options={[
        { value: '', label: 'Choose one' },
        ...bridges.map((bridge) => ({ value: bridge, label: label(bridge) })),
        { value: OTHER, label: 'One that does not exist yet' },
      ]}
      onChange={(event) => (event.target.value === OTHER ? setTyping(true) : field.onChange(event))}
    />
  )
}
