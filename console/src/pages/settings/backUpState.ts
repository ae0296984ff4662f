// Starts the download of a state backup.
import { withBase } from '../../api/base'

export const BACKUP_PATH = withBase('/v1/system/backup')

export function backUpState(): void {
  const link = document.createElement('a')
  link.href = BACKUP_PATH
  link.download = ''
  link.click()
}
