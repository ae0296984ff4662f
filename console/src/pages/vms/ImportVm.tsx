// Imports an exported VM from a file or URL.
import { Link, useNavigate } from '@tanstack/react-router'
import { useEffect, useRef, useState } from 'react'
import { useList } from '../../api/queries'
import type { UploadState } from '../../api/upload'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { FileField, UploadProgress } from '../../components/image/FileParts'
import { nameFromFile } from '../../components/image/names'
import { createVmFromImage, fetchVmExport, uploadVmExport } from './importVm'

export function ImportVm({ project, onClose }: { project: string; onClose: () => void }) {
  const navigate = useNavigate()
  const taken = (useList('vm', project).data?.items ?? []).map((vm) => vm.meta.name)
  const [file, setFile] = useState<File>()
  const [url, setUrl] = useState('')
  const [name, setName] = useState('')
  const [start, setStart] = useState(false)
  const [sending, setSending] = useState<UploadState>()
  const abort = useRef<AbortController>(undefined)
  // The server keeps a partial upload for a day, so uploading the same file again resumes it.
  useEffect(() => () => abort.current?.abort(), [])

  const source = file?.name ?? url.trim()
  const image = name || nameFromFile(source)
  // Check before the upload, which may be large.
  const clash = taken.includes(name) ? `VM ${name} already exists` : undefined
  const submit = async () => {
    abort.current = new AbortController()
    const { signal } = abort.current
    const { status } = file
      ? await uploadVmExport(project, image, file, setSending, signal)
      : await fetchVmExport(project, image, source, signal)
    signal.throwIfAborted()
    const vm = await createVmFromImage(
      project,
      image,
      name || (status.content?.machine?.name ?? image),
      start,
      crypto.randomUUID(),
    )
    await navigate({ to: '/p/$project/vms/$name', params: { project, name: vm.meta.name } })
  }
  return (
    <FormDialog
      title="Import a VM"
      submit="Import"
      disabled={!source || !image || clash !== undefined}
      onSubmit={submit}
      onClose={onClose}
    >
      {(problem) => (
        <>
          <p className="text-dim">
            For a VM from VMware, Proxmox or libvirt,{' '}
            <Link to="/p/$project/import" params={{ project }} className="link">
              review its hardware first
            </Link>
            .
          </p>
          <FileField
            hint="A VM export (tar) or an OVA. It is kept as an image that backs the VM’s disks"
            onFile={setFile}
          />
          <TextField
            label="or URL"
            type="url"
            value={url}
            disabled={file !== undefined}
            placeholder="https://…/web.tar"
            error={errorAt(problem, 'spec.source')}
            hint="http or https; a node fetches it"
            onChange={(e) => setUrl(e.target.value)}
          />
          <TextField
            label="Name"
            value={name}
            placeholder="the exported name"
            error={clash ?? errorAt(problem, 'meta.name')}
            onChange={(e) => setName(e.target.value)}
            hint={image && `The image will be ${image}`}
          />
          <Checkbox label="Start it" checked={start} onChange={setStart} />
          {file && sending && <UploadProgress sending={sending} total={file.size} />}
          <CommandLine
            text={`novacron import ${source || 'FILE.tar'}${name && ` ${name}`}${start ? ' --start' : ''}`}
            stacked
          />
        </>
      )}
    </FormDialog>
  )
}
