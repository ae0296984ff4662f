// The choice of a qcow2 volume's cluster size.
import { SelectField } from '../../components/form/Field'
import { bytes } from '../../components/format'

const SIZES = [64, 128, 256, 512, 1024, 2048].map((kib) => kib * 1024)

interface Props {
  value: number | undefined
  onChange: (value: number | undefined) => void
  error: string | undefined
  defaultLabel: string
}

export function ClusterSizeField({ value, onChange, error, defaultLabel }: Props) {
  return (
    <SelectField
      label="qcow2 clusters"
      value={String(value ?? '')}
      error={error}
      hint="Larger ones shorten a snapshot’s pause, and slow the first writes after it"
      onChange={(event) => onChange(Number(event.target.value) || undefined)}
      options={[
        { value: '', label: defaultLabel },
        ...SIZES.map((size) => ({ value: String(size), label: bytes(size) })),
      ]}
    />
  )
}
