// Resizes a volume and sets its I/O limits, also while its VM is running.
import { useState } from 'react'
import { patchLatestSpec } from '../../api/objects'
import { useList } from '../../api/queries'
import { projectOf } from '../../api/refs'
import type { Volume } from '../../api/types'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { quantityField, validationError } from '../../components/form/parse'
import { bytesFlag } from '../../components/format'
import { driverOf } from '../../components/vm/driver'

/** Only QEMU applies I/O limits. A detached volume can have them. */
function useSupportsLimits({ meta, status }: Volume): boolean {
  const vm = useList('vm', meta.project ?? 'default').data?.items.find(
    (item) => item.meta.name === status.attachment?.vm,
  )
  return !vm || driverOf(vm) === 'qemu'
}

export function ChangeDialog({ volume, onClose }: { volume: Volume; onClose: () => void }) {
  const hasLimits = useSupportsLimits(volume)
  const { size: had, limits } = volume.spec
  const now = bytesFlag(had)
  const [size, setSize] = useState(now)
  const [iops, setIops] = useState(limits?.iops ? String(limits.iops) : '')
  const [bandwidth, setBandwidth] = useState(limits?.bandwidth ? bytesFlag(limits.bandwidth) : '')
  const submit = async () => {
    const increase = /^\s*\+(.+)/.exec(size)?.[1]
    const given = quantityField('spec.size', increase ?? size, 'storage')
    const newSize = increase ? had + (given ?? 0) : given
    await patchLatestSpec('volume', projectOf(volume), volume.meta.name, {
      size: newSize === had ? undefined : newSize,
      limits: {
        iops: readIops(iops),
        bandwidth: quantityField('spec.limits.bandwidth', bandwidth, 'bandwidth') ?? null,
      },
    })
  }
  return (
    <FormDialog
      title={`Change volume ${volume.meta.name}`}
      submit="Save"
      onSubmit={submit}
      onClose={onClose}
      disabled={!size}
    >
      {(problem) => (
        <>
          <TextField
            label="Size"
            data-autofocus=""
            value={size}
            error={errorAt(problem, 'spec.size')}
            hint={`Now ${now}; it can only grow, to a size or by one such as +10GiB. A running guest sees the new size immediately but must grow its own file system.`}
            onChange={(e) => setSize(e.target.value)}
          />
          <div className={hasLimits ? 'grid grid-cols-2 gap-3' : 'hidden'}>
            <TextField
              label="IOPS limit"
              inputMode="numeric"
              placeholder="unlimited"
              value={iops}
              error={errorAt(problem, 'spec.limits.iops')}
              onChange={(e) => setIops(e.target.value)}
            />
            <TextField
              label="Throughput limit (bytes/s)"
              placeholder="unlimited"
              value={bandwidth}
              error={errorAt(problem, 'spec.limits.bandwidth')}
              hint="Such as 100MiB"
              onChange={(e) => setBandwidth(e.target.value)}
            />
          </div>
        </>
      )}
    </FormDialog>
  )
}

/** Returns `null` for an empty field, which removes the limit. */
function readIops(text: string): number | null {
  if (!text.trim()) return null
  if (!/^\d+$/.test(text.trim()))
    throw validationError('spec.limits.iops', `“${text}” is not a number`)
  return Number(text)
}
