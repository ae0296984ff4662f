// Waits for the import of an image.
import { fetchList, fetchObject } from '../../api/cache'
import { asProblem, Problem } from '../../api/client'
import type { Image } from '../../api/types'

const POLL_MS = 500

export async function untilReady(
  project: string,
  name: string,
  signal: AbortSignal,
): Promise<Image> {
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
async function whyFailed(
  project: string,
  name: string,
  image: Image | undefined,
  signal: AbortSignal,
): Promise<Problem> {
  const { items } = await fetchList('task', project, signal)
  const task = items.find(({ spec }) => spec.action === 'import' && spec.target.name === name)
  const error = task?.status.outcome?.error ?? image?.status.content?.error
  return new Problem({
    status: 0,
    code: error?.code ?? 'failed',
    message: error?.message ?? `Image ${name} was deleted`,
    hint: error?.hint ?? undefined,
  })
}
