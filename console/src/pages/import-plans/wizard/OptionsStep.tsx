// The wizard's last step: how the VMs are copied and cut over.
import { Checkbox } from '../../../components/form/Checkbox'
import { choices } from '../../../components/form/choices'
import { SelectField, TextField } from '../../../components/form/Field'
import type { StepProps } from './step'

const SWITCHES = [
  ['cold', 'Copy only while the sources are off, instead of the experimental warm copy'],
  ['exportSnapshot', 'Export one snapshot, for datastores that lock running disks (experimental)'],
  ['verify', 'Compare each disk with its source before the copy starts; this adds downtime'],
  ['convert', 'Add virtio drivers and remove VMware Tools with virt-v2v; this adds downtime'],
  ['forceShutdown', 'Power off a source that does not shut down in time'],
] as const

export function OptionsStep({ form: { values, set, bind }, problem }: StepProps) {
  return (
    <>
      {SWITCHES.map(([key, label]) => (
        <Checkbox
          key={key}
          multiline
          label={label}
          checked={values[key]}
          onChange={(isOn) => set({ [key]: isOn })}
        />
      ))}
      <div className="grid gap-3 sm:grid-cols-3">
        <TextField
          label="VMs at once"
          inputMode="numeric"
          {...bind('maxConcurrent', problem, 'spec.max_concurrent')}
        />
        <TextField
          label="Bandwidth"
          placeholder="Unlimited"
          hint="Per second, such as 100MiB"
          {...bind('bandwidth', problem, 'spec.bandwidth')}
        />
        <TextField
          label="Copy changes every"
          {...bind('syncInterval', problem, 'spec.sync_interval')}
        />
        <TextField
          label="Shutdown timeout"
          {...bind('shutdownTimeout', problem, 'spec.shutdown_timeout')}
        />
        <TextField
          label="Boot timeout of a test"
          {...bind('bootTimeout', problem, 'spec.boot_timeout')}
        />
        <SelectField
          label="Disk bus"
          options={choices(['virtio', 'sata'], 'Automatic')}
          {...bind('bus', problem, 'spec.disk_bus')}
        />
        <SelectField
          label="NIC model"
          options={choices(['virtio', 'e1000e'], 'Automatic')}
          {...bind('model', problem, 'spec.nic_model')}
        />
      </div>
    </>
  )
}
