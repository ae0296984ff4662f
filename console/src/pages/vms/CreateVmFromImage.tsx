// Creates a VM from the image of an exported VM.
import { useNavigate } from '@tanstack/react-router'
import { useRef, useState } from 'react'
import { useList } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { Image } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { createVmFromImage } from './importVm'
import { MachineDetails } from './MachineDetails'

export function CreateVmFromImage({ image, onClose }: { image: Image; onClose: () => void }) {
  const navigate = useNavigate()
  const project = projectOf(image)
  const taken = (useList('vm', project).data?.items ?? []).map((vm) => vm.meta.name)
  const was = image.status.content?.machine?.name ?? ''
  const [typed, setTyped] = useState('')
  const [start, setStart] = useState(false)
  const key = useRef('')
  const name = typed || (taken.includes(was) ? '' : was)
  const submit = async () => {
    key.current ||= crypto.randomUUID()
    await createVmFromImage(project, image.meta.name, name, start, key.current)
    await navigate({ to: '/p/$project/vms/$name', params: { project, name } })
  }
  const change = (act: () => void) => {
    key.current = ''
    act()
  }
  return (
    <FormDialog
      title={`Create a VM from ${image.meta.name}`}
      submit="Create"
      disabled={!name}
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <MachineDetails image={image} />
          <TextField
            label="Name"
            data-autofocus=""
            value={typed}
            placeholder={name}
            error={errorAt(problem, 'meta.name')}
            onChange={(e) => change(() => setTyped(e.target.value))}
            hint={taken.includes(was) ? `VM ${was} already exists` : undefined}
          />
          <Checkbox
            label="Start it"
            checked={start}
            onChange={(checked) => change(() => setStart(checked))}
          />
          <CommandLine
            text={`novacron vm create ${name || 'NAME'} --image ${image.meta.name}${start ? ` && novacron start ${name || 'NAME'}` : ''}`}
            stacked
          />
        </>
      )}
    </FormDialog>
  )
}
