// Describes how an image's content was verified.
import type { Image } from '../../api/types'

/**
 * Returns `undefined` for unverified content. A catalogue image is always verified against its publisher's checksum,
 * which may use an algorithm other than the SHA-256 shown.
 */
export function checkedAgainst({ spec, status }: Image): string | undefined {
  if (status.state !== 'ready' || !status.content?.sha256) return undefined
  // An image with a SHA-512 becomes ready only if it matches.
  if (spec.sha256 === status.content.sha256 || spec.sha256?.length === 128)
    return 'Matches the given checksum'
  if ('catalogue' in spec.source) return 'Matches the publisher’s checksum'
  return undefined
}
