// Creates an image from a local file, or resumes an earlier upload.
import { createImage } from '../../api/actions'
import { asProblem } from '../../api/client'
import type { Image } from '../../api/types'
import {
  FILE_ANNOTATION,
  fingerprint,
  previousUploadState,
  uploadImage,
  type UploadState,
} from '../../api/upload'

interface About {
  os?: string
  sha256?: string
  format?: string
}

/** Returns when the upload is complete. Resumes if an image of this name is waiting for the same file. */
export async function sendImage(
  project: string,
  name: string,
  file: File,
  { os = '', sha256, format }: About,
  notify: (sending: UploadState) => void,
  signal: AbortSignal,
): Promise<void> {
  const meta = { name, annotations: { [FILE_ANNOTATION]: fingerprint(file) } }
  try {
    const spec = { source: { upload: {} }, os, sha256 }
    await createImage(project, {
      meta,
      spec: { ...spec, format: format as Image['spec']['format'] },
    }).catch((error: unknown) => {
      // A cluster before version 5 takes no format, and detects it instead.
      if (asProblem(error).field !== 'spec.format') throw error
      return createImage(project, { meta, spec })
    })
  } catch (error) {
    if (
      asProblem(error).code !== 'conflict' ||
      (await previousUploadState(project, name, file, sha256)) !== 'importing'
    )
      throw error
  }
  await uploadImage(project, name, file, notify, signal)
}
