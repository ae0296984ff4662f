// The field for NIC names. They are typed, or picked from those that the nodes report.
import type { Node } from '../../api/types'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { splitList } from '../../components/form/parse'
import { nicsOf, nicUsageAcross } from '../../components/node/nics'

interface Props {
  /** The nodes that the names apply to. */
  nodes: Node[]
  value: string
  onChange: (value: string) => void
  hint: string
  error?: string
}

export function NicsField({ nodes, value, onChange, hint, error }: Props) {
  const reported = [...new Set(nodes.flatMap(nicsOf).map((nic) => nic.name))].sort()
  const picked = splitList(value)
  const toggle = (name: string, checked: boolean) =>
    onChange((checked ? [...picked, name] : picked.filter((other) => other !== name)).join(', '))
  return (
    <div className="min-w-0 space-y-2">
      <TextField
        label="NICs"
        placeholder="eno2, eno3"
        value={value}
        hint={hint}
        error={error}
        onChange={(event) => onChange(event.target.value)}
      />
      {reported.length > 0 && (
        <div role="group" aria-label="Reported NICs" className="max-h-40 space-y-1 overflow-y-auto">
          {reported.map((name) => (
            <Checkbox
              key={name}
              multiline
              label={`${name}: ${nicUsageAcross(nodes, name)}`}
              checked={picked.includes(name)}
              onChange={(checked) => toggle(name, checked)}
            />
          ))}
        </div>
      )}
    </div>
  )
}
