// The hardware of an exported VM.
import type { Image } from '../../api/types'
import { bytes } from '../../components/format'
import { machineDisks } from '../../components/image/machineDisks'
import { DetailList } from '../../components/Page'

export function MachineDetails({ image }: { image: Image }) {
  const machine = image.status.content?.machine
  if (!machine) return null
  return (
    <DetailList
      details={[
        ['Exported as', machine.name],
        ['CPUs', machine.cpus],
        ['Memory', bytes(machine.memory)],
        ['Disks', machineDisks(image)],
      ]}
    />
  )
}
