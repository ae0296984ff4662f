// Imports an exported VM: the file becomes an image, and the VM is created from that image.
import { createImage, createVm } from '../../api/actions'
import { asProblem, Problem } from '../../api/client'
import type { Image, Vm } from '../../api/types'
import { previousUploadState, type UploadState } from '../../api/upload'
import { sendImage } from '../../components/image/sendImage'
import { untilReady } from '../../components/image/untilReady'

/** The server fills omitted fields from the image. `key` is the idempotency key. */
export function createVmFromImage(
  project: string,
  image: string,
  name: string,
  start: boolean,
  key: string,
): Promise<Vm> {
  return createVm(
    project,
    { meta: { name }, spec: { image, run: start ? 'running' : 'stopped' } },
    key,
  )
}

/** Imports a URL as an image and checks that it contains a VM. */
export async function fetchVmExport(
  project: string,
  image: string,
  url: string,
  signal: AbortSignal,
): Promise<Image> {
  await createImage(project, { meta: { name: image }, spec: { source: { url } } })
  return requireVmExport(await untilReady(project, image, signal), url)
}

/** Uploads a file as an image and checks that it contains a VM. Reuses the image of an earlier attempt. */
export async function uploadVmExport(
  project: string,
  image: string,
  file: File,
  notify: (sending: UploadState) => void,
  signal: AbortSignal,
): Promise<Image> {
  try {
    await sendImage(project, image, file, {}, notify, signal)
  } catch (error) {
    if (
      asProblem(error).code !== 'conflict' ||
      (await previousUploadState(project, image, file, undefined)) !== 'ready'
    )
      throw error
  }
  return requireVmExport(await untilReady(project, image, signal), file.name)
}

function requireVmExport(image: Image, source: string): Image {
  if (image.status.content?.machine) return image
  const message = `${source} contains no VM; it was imported as image "${image.meta.name}"`
  throw new Problem({
    status: 0,
    code: 'invalid',
    message,
    hint: 'launch a VM from it on the Launch page, or delete it',
  })
}
