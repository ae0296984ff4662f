// Creates an image from a local file, or resumes an earlier upload.
import { createImage } from '../../api/actions'
import { asProblem } from '../../api/client'
import { FILE_ANNOTATION, fingerprint, previousUploadState, uploadImage, type UploadState } from '../../api/upload'

interface About {
  os?: string
  sha256?: string
}

/** Returns when the upload is complete. Resumes if an image of this name is waiting for the same file. */
export async function sendImage(
  project: string, name: string, file: File, { os = '', sha256 }: About, notify: (sending: UploadState) => void, signal: AbortSignal,
): Promise<void> {
  const meta = { name, annotations: { [FILE_ANNOTATION]: fingerprint(file) } }
  try {
    await createImage(project, { meta, spec: { source: { upload: {} }, os, sha256 } })
  } catch (error) {
    if (asProblem(error).code !== 'conflict' || (await previousUploadState(project, name, file, sha256)) !== 'importing') throw error
  }
  await uploadImage(project, name, file, notify, signal)
}
