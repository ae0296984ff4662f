// Resumable image upload. After a connection failure, the upload continues from the offset that the server reports.
import { withBase } from './base'
import { fetchObject } from './cache'
import { asProblem, Problem, readProblemText, request } from './client'
import { objectPath } from './kinds'
import type { Image } from './types'

/** How long to retry without progress. */
const TIMEOUT_MS = 120_000
const RETRY_MS = 250
const RETRY_MAX_MS = 4000

export interface UploadState {
  /** Bytes sent so far. */
  sent: number
  /** Why the upload is stalled. */
  broken?: string
}

/** Uploads the remaining bytes and returns when the server has them all. */
export async function uploadImage(
  project: string,
  name: string,
  file: Blob,
  notify: (sending: UploadState) => void,
  signal: AbortSignal,
): Promise<void> {
  const path = `${objectPath('image', project, name)}/content`
  let furthest = -1
  // Starts at the first failure since the last progress.
  let deadline: number | undefined
  let pause = RETRY_MS
  for (;;) {
    let offset = Math.max(furthest, 0)
    try {
      offset = (await request<{ offset: number }>('GET', path, { signal })).offset
      if (offset > furthest) {
        furthest = offset
        deadline = undefined
        pause = RETRY_MS
      }
      if (await put(path, file, offset, (sent) => notify({ sent }), signal)) return
    } catch (error) {
      signal.throwIfAborted()
      const problem = asProblem(error)
      deadline ??= Date.now() + TIMEOUT_MS
      if (!isRetryable(problem) || Date.now() > deadline) throw problem
      notify({ sent: offset, broken: problem.message })
      await new Promise((resolve) => setTimeout(resolve, pause))
      pause = Math.min(pause * 2, RETRY_MAX_MS)
    }
  }
}

/** Identifies the source file of an image, so that a different file cannot resume its upload. */
export const FILE_ANNOTATION = 'upload-file'

export function fingerprint({ name, size, lastModified }: File): string {
  return `${name} ${size} ${lastModified}`
}

/** The image's state if an earlier upload used the same file and checksum, otherwise `undefined`. */
export async function previousUploadState(
  project: string,
  name: string,
  file: File,
  sha256: string | undefined,
): Promise<Image['status']['state'] | undefined> {
  const { meta, spec, status } = await fetchObject('image', project, name)
  // The server stores only the digest of `sha256:HEX` or of a `sha256sum` line.
  const sameChecksum = spec.sha256 ? (sha256?.includes(spec.sha256) ?? false) : sha256 === undefined
  const same = meta.annotations?.[FILE_ANNOTATION] === fingerprint(file) && sameChecksum
  return same && 'upload' in spec.source ? status.state : undefined
}

/** Whether a retry may succeed: the server is unreachable or unavailable, or the offset has changed. */
export function isRetryable(problem: Problem): boolean {
  const { code, field, status } = problem
  return (
    code === 'unavailable' ||
    code === 'unreachable' ||
    field === 'Upload-Offset' ||
    (code.startsWith('http_') && status >= 500)
  )
}

/** Uses XMLHttpRequest because `fetch` reports no upload progress. Resolves to whether the upload is complete. */
function put(
  path: string,
  file: Blob,
  offset: number,
  progress: (sent: number) => void,
  signal: AbortSignal,
): Promise<boolean> {
  return new Promise((resolve, reject: (problem: Problem) => void) => {
    const upload = new XMLHttpRequest()
    const broken = () =>
      reject(new Problem({ status: 0, code: 'unreachable', message: 'The connection was lost' }))
    upload.open('PUT', withBase(path))
    upload.setRequestHeader('content-type', 'application/octet-stream')
    upload.setRequestHeader('upload-offset', String(offset))
    upload.setRequestHeader('upload-length', String(file.size))
    upload.upload.onprogress = (event) => progress(offset + event.loaded)
    upload.onload = () => {
      if (upload.status < 300) resolve(upload.status === 202)
      else reject(readProblemText(upload.status, upload.responseText))
    }
    upload.onerror = broken
    upload.onabort = broken
    signal.addEventListener('abort', () => upload.abort(), { once: true })
    upload.send(file.slice(offset))
  })
}
