// A summary of the VM to launch.
import type { Image } from '../../api/types'
import { bytes, words } from '../../components/format'
import { machineDisks } from '../../components/image/machineDisks'
import { DetailList } from '../../components/Page'
import { parseQuantity } from '../../components/quantity'
import { FIRMWARES } from '../../components/vm/options'
import type { LaunchForm } from './draft'

export function Summary({
  form,
  image,
  hasDisk,
  network,
}: {
  form: LaunchForm
  image: Image | undefined
  hasDisk: boolean
  /** The network of the first NIC; empty while it is unknown. */
  network: string
}) {
  const size = (text: string) => {
    const count = parseQuantity(text, 'storage')
    return count ? bytes(count) : '–'
  }
  const iso = image?.status.content?.kind === 'iso'
  const disk = form.whole
    ? machineDisks(image)
    : form.empty || iso
      ? form.disk.trim()
        ? `${size(form.disk)}, empty`
        : 'none'
      : hasDisk
        ? size(form.disk)
        : 'none (boots from memory)'
  const access = [
    form.sshKey.trim() && 'ssh key',
    form.password && 'password',
    form.userData.trim() && 'cloud-init',
  ]
    .filter(Boolean)
    .join(', ')
  const fromCatalogue = image ? 'catalogue' in image.spec.source : form.image.includes('/')
  const noAccess = fromCatalogue ? (
    <span className="text-warn">no login: add a key or a password</span>
  ) : (
    'image default'
  )
  const machine = [
    words(form.preset),
    FIRMWARES.find((item) => item.value === form.firmware)?.label,
    form.tpm && 'TPM',
  ]
    .filter(Boolean)
    .join(', ')
  return (
    <>
      <h2 className="truncate text-base font-semibold">{form.name}</h2>
      <DetailList
        details={[
          [iso ? 'CD-ROM' : 'Image', form.empty ? 'none' : form.image || '–'],
          ['CPUs', form.cpus],
          ['Memory', size(form.memory)],
          ['Disk', disk],
          ['Access', form.empty || iso ? 'serial console and screen' : access || noAccess],
          [
            'Network',
            [network || 'the project’s default', form.moreNetworks.trim(), form.ports.trim()]
              .filter(Boolean)
              .join(', '),
          ],
          ['Machine', machine],
          ['Restart', words(form.restart)],
        ]}
      />
    </>
  )
}
