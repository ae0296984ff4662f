// Starts the download of a state backup.

export const BACKUP_PATH = '/v1/system/backup'

export function backUpState(): void {
  const link = document.createElement('a')
  link.href = BACKUP_PATH
  link.download = ''
  link.click()
}
