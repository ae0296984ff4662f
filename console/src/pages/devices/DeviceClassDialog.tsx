// The form for a new or a changed device class.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import type { DeviceClass } from '../../api/types'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { splitList } from '../../components/form/parse'

export function DeviceClassDialog({
  existing,
  onClose,
}: {
  existing?: DeviceClass
  onClose: () => void
}) {
  const [name, setName] = useState(existing?.meta.name ?? '')
  const [patterns, setPatterns] = useState(existing?.spec.match.join(', ') ?? '')
  const spec = { match: splitList(patterns) }
  const submit = () =>
    existing
      ? patchSpec('device-class', existing, spec)
      : createObject('device-class', '', name, spec)
  return (
    <FormDialog
      title={existing ? `Edit device class ${name}` : 'Create a device class'}
      submit={existing ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={!name || !patterns.trim()}
    >
      {(problem) => (
        <>
          {!existing && (
            <TextField
              label="Name"
              data-autofocus=""
              value={name}
              error={errorAt(problem, 'meta.name')}
              onChange={(event) => setName(event.target.value)}
            />
          )}
          <TextField
            label="Match"
            value={patterns}
            placeholder="10de:2236"
            error={errorAt(problem, 'spec.match')}
            onChange={(event) => setPatterns(event.target.value)}
            hint="PCI IDs or addresses, usb:VENDOR:PRODUCT or mdev:TYPE. A node’s Hardware tab lists its devices."
          />
        </>
      )}
    </FormDialog>
  )
}
