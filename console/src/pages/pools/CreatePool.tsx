// The form for a new pool.
import { useState } from 'react'
import { createPool } from '../../api/actions'
import { TextField } from '../../components/Field'
import { errorAt, FormDialog } from '../../components/FormDialog'

export function CreatePool({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('')
  const [path, setPath] = useState('')
  const [shared, setShared] = useState(false)
  const submit = () => createPool(name, path.trim() || undefined, shared || undefined)
  return (
    <FormDialog title="Create a pool" submit="Create" onSubmit={submit} onClose={onClose} disabled={!name || (shared && !path.trim())}>
      {(problem) => (
        <>
          <TextField label="Name" data-autofocus="" value={name} error={errorAt(problem, 'meta.name')} onChange={(event) => setName(event.target.value)} />
          <TextField
            label={shared ? 'Directory' : 'Directory (optional)'} value={path} placeholder={shared ? '/srv/nfs' : '/srv/novacron'} error={errorAt(problem, 'spec.path')}
            hint={shared ? 'An absolute path that is mounted on every node' : 'An absolute path on each node. The default is in the node’s data directory'}
            onChange={(event) => setPath(event.target.value)}
          />
          <label className="flex items-center gap-2">
            <input type="checkbox" className="size-4 accent-accent" checked={shared} onChange={(event) => setShared(event.target.checked)} /> The same
            directory on all nodes, such as a mounted NFS export
          </label>
        </>
      )}
    </FormDialog>
  )
}
