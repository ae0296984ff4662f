// The form for a new snapshot, of one VM or of many at once.
import { useState } from 'react'
import { createSnapshot } from '../../../api/actions'
import { forEachOf } from '../../../api/batch'
import { useList } from '../../../api/queries'
import type { Vm } from '../../../api/types'
import { commandLine } from '../../../components/command'
import { CommandLine } from '../../../components/Copy'
import { Checkbox } from '../../../components/form/Checkbox'
import { TextField } from '../../../components/form/Field'
import { errorAt, FormDialog } from '../../../components/form/FormDialog'
import { count } from '../../../components/format'
import { notify, notifyError } from '../../../components/notices'
import { driverOf } from '../../../components/vm/driver'
import { proposeSnapshotName, shortName, snapshotsOf } from '../../../components/vm/snapshots'

export function TakeSnapshot({ vms, onClose }: { vms: Vm[]; onClose: () => void }) {
  const [first] = vms
  const known = useList('snapshot', first?.meta.project ?? 'default').data?.items ?? []
  const [opened] = useState(() => new Date())
  const [typed, setTyped] = useState('')
  const [description, setDescription] = useState('')
  const [memory, setMemory] = useState(false)
  const canSaveMemory = vms.every(
    (vm) => driverOf(vm) === 'qemu' && ['running', 'paused'].includes(vm.status.state),
  )
  const spec = {
    description: description.trim() || undefined,
    memory: (memory && canSaveMemory) || undefined,
  }
  const name =
    typed.trim() ||
    proposeSnapshotName(
      opened,
      vms.flatMap((vm) => snapshotsOf(vm, known).map(shortName)),
    )
  const running = vms.filter((vm) => vm.status.state === 'running').length
  const what = vms.length === 1 ? (first?.meta.name ?? '') : count(vms.length, 'VM')

  const submit = async () => {
    const failures = await forEachOf(vms, (vm) => createSnapshot(vm, name, spec))
    const [failure] = failures
    if (failure && failures.length === vms.length) throw failure.error
    if (failure)
      notifyError(
        `Cannot snapshot ${failure.item.meta.name}${failures.length > 1 ? ` and ${failures.length - 1} more` : ''}`,
        failure.error,
      )
    else if (vms.length > 1) notify({ tone: 'ok', title: `Taking snapshots of ${what}` })
  }
  return (
    <FormDialog
      title={`Take a snapshot of ${what}`}
      submit="Take"
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <TextField
            label="Name"
            data-autofocus=""
            value={typed}
            placeholder={name}
            error={errorAt(problem, 'meta.name')}
            hint="a-z, 0-9 and -"
            onChange={(event) => setTyped(event.target.value)}
          />
          <TextField
            label="Description"
            value={description}
            error={errorAt(problem, 'spec.description')}
            onChange={(event) => setDescription(event.target.value)}
          />
          {canSaveMemory && (
            <Checkbox label="Include memory" checked={memory} onChange={setMemory} />
          )}
          <p className="text-dim">
            The snapshot includes all disks and the hardware settings of {what}.
            {spec.memory && ' A guest is paused while its memory is saved.'}
            {running > 0 &&
              !spec.memory &&
              ' If the guest agent responds, file systems are briefly frozen; otherwise the snapshot is crash-consistent.'}
          </p>
          {vms.length === 1 && (
            <CommandLine
              text={commandLine(
                ['snapshot', 'create', what, name],
                [
                  ['memory', spec.memory ?? false],
                  ['description', description.trim()],
                ],
              )}
            />
          )}
        </>
      )}
    </FormDialog>
  )
}
