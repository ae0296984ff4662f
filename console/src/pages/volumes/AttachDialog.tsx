// Chooses the VM that a volume is attached to.
import { useState } from 'react'
import { attach } from '../../api/actions'
import { useList } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { DiskBus, Volume } from '../../api/types'
import { SelectField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { BusField } from '../../components/vm/BusField'

export function AttachDialog({ volume, onClose }: { volume: Volume; onClose: () => void }) {
  const project = projectOf(volume)
  const vms = useList('vm', project).data?.items ?? []
  const node = volume.status.location?.node
  const near = vms.filter(
    (vm) => vm.status.state !== 'deleting' && vm.status.placement?.node === node,
  )
  const [chosen, setChosen] = useState('')
  const [bus, setBus] = useState<DiskBus | ''>('')
  const vm = chosen || (near[0]?.meta.name ?? '')
  return (
    <FormDialog
      title={`Attach volume ${volume.meta.name}`}
      submit="Attach"
      disabled={!vm}
      onClose={onClose}
      onSubmit={() => attach(project, vm, volume.meta.name, bus || undefined)}
    >
      {() =>
        near.length === 0 ? (
          <p>There is no VM on node {node}, where the volume is stored.</p>
        ) : (
          <>
            <SelectField
              label="VM"
              data-autofocus=""
              value={vm}
              hint="The disk is hot-plugged into a running VM, except on SATA"
              onChange={(event) => setChosen(event.target.value)}
              options={near.map((item) => ({ value: item.meta.name, label: item.meta.name }))}
            />
            <BusField
              vm={near.find((item) => item.meta.name === vm)}
              value={bus}
              onChange={setBus}
            />
          </>
        )
      }
    </FormDialog>
  )
}
