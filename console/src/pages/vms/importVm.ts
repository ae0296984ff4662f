// Imports an exported VM: the file becomes an image, and the VM is created from that image.
import { createImage, createVm } from '../../api/actions'
import { fetchList, fetchObject } from '../../api/cache'
import { asProblem, Problem } from '../../api/client'
import type { Image, Vm } from '../../api/types'
import { previousUploadState, type UploadState } from '../../api/upload'
import { sendImage } from '../images/sendImage'

/** The server fills omitted fields from the image. `key` is the idempotency key. */
export function createVmFromImage(project: string, image: string, name: string, start: boolean, key: string): Promise<Vm> {
  return createVm(project, { meta: { name }, spec: { image, run: start ? 'running' : 'stopped' } }, key)
}

/** Imports a URL as an image and checks that it contains a VM. */
export async function fetchVmExport(project: string, image: string, url: string, signal: AbortSignal): Promise<Image> {
  await createImage(project, { meta: { name: image }, spec: { source: { url } } })
  return requireVmExport(await untilReady(project, image, signal), url)
}

/** Uploads a file as an image and checks that it contains a VM. Reuses the image of an earlier attempt. */
export async function uploadVmExport(project: string, image: string, file: File, notify: (sending: UploadState) => void, signal: AbortSignal): Promise<Image> {
  try {
    await sendImage(project, image, file, {}, notify, signal)
  } catch (error) {
    if (asProblem(error).code !== 'conflict' || (await previousUploadState(project, image, file, undefined)) !== 'ready') throw error
  }
  return requireVmExport(await untilReady(project, image, signal), file.name)
}

function requireVmExport(image: Image, source: string): Image {
  if (image.status.content?.machine) return image
  const message = `${source} contains no VM; it was imported as image "${image.meta.name}"`
  throw new Problem({ status: 0, code: 'invalid', message, hint: 'launch a VM from it on the Launch page, or delete it' })
}

const POLL_MS = 500

export async function untilReady(project: string, name: string, signal: AbortSignal): Promise<Image> {
  for (;;) {
    const image = await fetchObject('image', project, name, signal).catch((error: unknown) => {
      if (asProblem(error).status === 404) return undefined
      throw error
    })
    const state = image?.status.state
    if (image && state === 'ready') return image
    // A failed image is deleted immediately unless something is waiting for it.
    if (state !== 'importing') throw await whyFailed(project, name, image, signal)
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
    signal.throwIfAborted()
  }
}

/** Reads the error from the newest import task, which outlives the image. */
async function whyFailed(project: string, name: string, image: Image | undefined, signal: AbortSignal): Promise<Problem> {
  const { items } = await fetchList('task', project, signal)
  const task = items.find(({ spec }) => spec.action === 'import' && spec.target.name === name)
  const error = task?.status.outcome?.error ?? image?.status.content?.error
  return new Problem({ status: 0, code: error?.code ?? 'failed', message: error?.message ?? `Image ${name} was deleted`, hint: error?.hint ?? undefined })
}
