// The wizard's first step: the hypervisor, and which of its VMs are imported in which order.
import { useState } from 'react'
import { Checkbox } from '../../../components/form/Checkbox'
import { choices } from '../../../components/form/choices'
import { SelectField, TextArea, TextField } from '../../../components/form/Field'
import { errorOfList } from '../../../components/form/FormDialog'
import { RowsField } from '../../../components/form/RowsField'
import { bindRow } from '../../../components/form/useForm'
import { bytes } from '../../../components/format'
import { isPicked, type PickedVm, type SourceVm } from './draft'
import type { StepProps } from './step'

const SHOWN_MAX = 200

export function SelectionStep({ form, problem, inventory, hypervisors, isNew }: StepProps) {
  const { values, set, bind } = form
  return (
    <>
      <div className="grid gap-3 sm:grid-cols-2">
        <TextField label="Name" disabled={!isNew} {...bind('name', problem, 'meta.name')} />
        <SelectField
          label="Hypervisor"
          disabled={!isNew}
          options={choices(hypervisors)}
          {...bind('hypervisor', problem, 'spec.hypervisor')}
          onChange={({ target }) =>
            set({ hypervisor: target.value, vms: [], networks: [], pools: [] })
          }
        />
      </div>
      <Inventory inventory={inventory} picked={values.vms} onChange={(vms) => set({ vms })} />
      <RowsField
        label="Selected VMs"
        noun="VM"
        hint="A VM is cut over after those with a lower order"
        rows={values.vms}
        blank={{ source: '', name: '', order: '0' }}
        onChange={(vms) => set({ vms })}
        columns="sm:grid-cols-[2fr_2fr_1fr]"
        error={errorOfList(problem, 'spec.vms')}
      >
        {(row, change, index) => {
          const bindField = bindRow(row, change, problem, `spec.vms[${index}]`)
          return (
            <>
              <TextField label="Source" {...bindField('source')} />
              <TextField label="Name of the copy" placeholder="Derived" {...bindField('name')} />
              <TextField label="Order" inputMode="numeric" {...bindField('order')} />
            </>
          )
        }}
      </RowsField>
      <div className="grid gap-3 sm:grid-cols-2">
        <TextArea
          label="Name patterns"
          rows={2}
          hint="One on each line, such as web-*. These VMs come last"
          {...bind('patterns', problem, 'spec.patterns')}
        />
        <TextArea
          label="Folders"
          rows={2}
          hint="One on each line, such as /prod/web"
          {...bind('folders', problem, 'spec.folders')}
        />
      </div>
    </>
  )
}

interface InventoryProps {
  inventory: SourceVm[]
  picked: PickedVm[]
  onChange: (picked: PickedVm[]) => void
}

function Inventory({ inventory, picked, onChange }: InventoryProps) {
  const [search, setSearch] = useState('')
  const found = inventory
    .filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()))
    .toSorted((a, b) => a.name.localeCompare(b.name))
  const pick = (vm: SourceVm, isOn: boolean) => {
    // The command line reads commas and equals signs in a name as separators.
    const isAmbiguous =
      /[,=]/.test(vm.name) || inventory.some(({ id, name }) => name === vm.name && id !== vm.id)
    const added = { source: isAmbiguous ? vm.id : vm.name, name: '', order: '0' }
    onChange(isOn ? [...picked, added] : picked.filter((entry) => !isPicked(vm, entry)))
  }
  return (
    <div className="space-y-2">
      <TextField
        label="Find VMs"
        type="search"
        value={search}
        hint={found.length > SHOWN_MAX && `Showing ${SHOWN_MAX} of ${found.length}`}
        onChange={({ target }) => setSearch(target.value)}
      />
      <ul className="grid max-h-56 gap-x-6 gap-y-1.5 overflow-y-auto sm:grid-cols-2">
        {found.slice(0, SHOWN_MAX).map((vm) => (
          <li key={vm.id} className="flex min-w-0 justify-between gap-2 wrap-anywhere">
            <Checkbox
              label={vm.name}
              checked={picked.some((entry) => isPicked(vm, entry))}
              onChange={(isOn) => pick(vm, isOn)}
            />
            <span className="whitespace-nowrap text-dim">
              {vm.template ? 'template' : vm.power},{' '}
              {bytes(vm.disks.reduce((sum, disk) => sum + disk.size, 0))}
            </span>
          </li>
        ))}
      </ul>
    </div>
  )
}
