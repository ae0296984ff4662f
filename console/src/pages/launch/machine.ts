// Prefills the launch form from an exported VM.
import type { Image } from '../../api/types'
import { bytesFlag } from '../../components/format'
import type { LaunchForm } from './draft'

/** The form fields that the image sets. Its disks keep their sizes. */
export function machineFields(image: Image | undefined): Partial<LaunchForm> {
  const machine = image?.status.content?.machine
  if (!machine) return { whole: false }
  return {
    whole: true,
    size: 'custom',
    cpus: String(machine.cpus),
    memory: bytesFlag(machine.memory),
    disk: '',
    preset: machine.preset,
    firmware: machine.firmware,
    tpm: machine.tpm,
    restart: machine.restart,
  }
}
