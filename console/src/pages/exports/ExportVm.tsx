// Exports a VM or one of its snapshots as a file that can be uploaded as an image.
import { exportPath } from '../../api/actions'
import { objectPath } from '../../api/kinds'
import { useList } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { Vm } from '../../api/types'
import { snapshotsOf } from '../../components/vm/snapshots'
import { ExportDialog } from './ExportDialog'
import { exportSources } from './exportSources'

export function ExportVm({ vm, onClose }: { vm: Vm; onClose: () => void }) {
  const project = projectOf(vm)
  const snapshots = useList('snapshot', project)
  const { name } = vm.meta
  return (
    <ExportDialog
      title={`Export VM ${name}`}
      exportSources={snapshots.data && exportSources(vm, snapshotsOf(vm, snapshots.data.items))}
      error={snapshots.error}
      holder={name}
      onClose={onClose}
      path={(snapshot) => exportPath(objectPath('vm', project, name), { snapshot })}
      command={(snapshot) =>
        `novacron export ${name} ${name}.tar${snapshot ? ` --snapshot ${snapshot}` : ''}`
      }
    >
      <p className="text-dim">
        The file contains all disks and the VM’s configuration. It lacks passwords, CD-ROM images,
        host devices, placement and tuning, high availability, the snapshot schedule and deletion
        protection. Upload it as an image to create VMs from it.
      </p>
    </ExportDialog>
  )
}
