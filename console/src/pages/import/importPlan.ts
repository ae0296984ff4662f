// Plans an import on the server, and carries it out: the disks become images, and the VM is created from them.
import { createVm } from '../../api/actions'
import { fetchList } from '../../api/cache'
import { asProblem, request } from '../../api/client'
import type { ImportPlan, Vm } from '../../api/types'
import { previousUploadState, type UploadState } from '../../api/upload'
import { commandLine } from '../../components/command'
import { requireExpected, type Expected } from '../../components/image/formats'
import { sendImage } from '../../components/image/sendImage'
import { untilReady } from '../../components/image/untilReady'

export interface ImportForm {
  name: string
  /** A mapping without `from` applies to the NICs that no other one names. */
  networks: { from?: string; to: string }[]
  bus: string
  model: string
  pool: string
  system: string
  configuration: string
  newMacs: boolean
  newUuid: boolean
}

/** A file that becomes an image. */
export interface Upload {
  file: File
  image: string
  /** The name of its disk. An OVA has all disks. */
  disk?: string
  expected?: Expected
}

export function planImport(
  project: string,
  definition: string,
  form: ImportForm,
  signal: AbortSignal,
): Promise<ImportPlan> {
  const given = Object.entries({
    name: form.name,
    disk_bus: form.bus,
    nic_model: form.model,
    pool: form.pool,
    system: form.system,
    configuration: form.configuration,
  })
  const body = {
    definition,
    networks: form.networks,
    new_macs: form.newMacs,
    new_uuid: form.newUuid,
    ...Object.fromEntries(given.filter(([, value]) => value)),
  }
  return request<ImportPlan>(
    'POST',
    `/v1/projects/${encodeURIComponent(project)}/vm-import-plans`,
    { body, signal },
  )
}

export function importCommand(file: string, form: ImportForm): string {
  return commandLine(
    ['import', file, form.name],
    [
      ...form.networks.map(({ from, to }): [string, string] => [
        'network',
        from ? `${from}=${to}` : to,
      ]),
      ['disk-bus', form.bus],
      ['nic-model', form.model],
      ['new-macs', form.newMacs],
      ['new-uuid', form.newUuid],
      ['pool', form.pool],
      ['system', form.system],
      ['configuration', form.configuration],
    ],
  )
}

/** The images of an earlier import outlive its VM, so a name that another file has taken gets a number. */
export async function freeImageName(project: string, wanted: string, file: File): Promise<string> {
  const taken = new Set((await fetchList('image', project)).items.map(({ meta }) => meta.name))
  for (let number = 1; ; number++) {
    const name = number === 1 ? wanted : `${wanted}-${number}`
    if (!taken.has(name) || (await previousUploadState(project, name, file, undefined))) return name
  }
}

/** Reuses the image of an earlier attempt with the same file. */
export async function uploadDisk(
  project: string,
  { file, image, expected = {} }: Upload,
  notify: (sending: UploadState) => void,
  signal: AbortSignal,
): Promise<void> {
  try {
    await sendImage(project, image, file, { format: expected.format }, notify, signal)
  } catch (error) {
    if (
      asProblem(error).code !== 'conflict' ||
      (await previousUploadState(project, image, file, undefined)) !== 'ready'
    )
      throw error
  }
  requireExpected(
    file.name,
    (await untilReady(project, image, signal)).status.content ?? {},
    expected,
  )
}

export function createImported(
  project: string,
  { name, spec }: ImportPlan,
  uploads: Upload[],
): Promise<Vm> {
  const imageOf = (disk?: string) => uploads.find((upload) => upload.disk === disk)?.image
  const disks = spec.disks?.map((disk) => ({ ...disk, image: imageOf(disk.name) }))
  return createVm(
    project,
    { meta: { name }, spec: { ...spec, image: imageOf(undefined), disks, run: 'stopped' } },
    crypto.randomUUID(),
  )
}
