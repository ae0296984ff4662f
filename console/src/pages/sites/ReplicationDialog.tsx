// The form that creates or changes a replication.
import { useState } from 'react'
import { replaceEntries } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import type { Replication } from '../../api/types'
import { PageLink } from '../../components/cells'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { choices, useOptions } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import {
  pairsText,
  quantityField,
  readPairs,
  requiredDurationField,
  splitList,
} from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { bytesFlag, interval } from '../../components/format'

interface Props {
  project: string
  replication?: Replication
  onClose: () => void
}

export function ReplicationDialog({ project, replication, onClose }: Props) {
  // Saving fails if another client changes the replication while the form is open.
  const [old] = useState(replication)
  const sites = useOptions('site', project)
  const vms = useOptions('vm', project)
  const { values, bind } = useForm({
    name: '',
    site: '',
    selector: pairsText(Object.entries(old?.spec.selector ?? {})),
    vms: old?.spec.vms?.join(', ') ?? '',
    excludedDisks: old?.spec.exclude_disks?.join(', ') ?? '',
    rpo: interval(old?.spec.rpo ?? 60),
    bandwidth: old?.spec.bandwidth ? bytesFlag(old.spec.bandwidth) : '',
  })

  const site = values.site || (sites.names[0] ?? '')
  const labels = vms.items.map(({ meta }) =>
    Object.entries(meta.labels ?? {}).map(([key, value]) => `${key}=${value}`),
  )
  const wanted = splitList(values.selector)
  const selected = vms.items.filter((_, index) =>
    wanted.every((label) => labels[index]?.includes(label)),
  )
  const named = splitList(values.vms)
  const excluded = splitList(values.excludedDisks)

  const submit = () => {
    const selector = Object.fromEntries(readPairs('spec.selector', values.selector))
    const rpo = requiredDurationField('spec.rpo', values.rpo)
    const bandwidth = quantityField('spec.bandwidth', values.bandwidth, 'bandwidth')
    const spec = { rpo, vms: named, exclude_disks: excluded }
    if (!old)
      return createObject('replication', project, values.name, {
        ...spec,
        site,
        selector,
        bandwidth,
      })

    const changed = replaceEntries(old.spec.selector, selector)
    return patchSpec('replication', old, {
      ...spec,
      selector: changed,
      bandwidth: bandwidth ?? null,
    })
  }

  const command = commandLine(
    ['replication', 'create', values.name || 'NAME'],
    [
      ['to', site],
      ['selector', wanted.join(',')],
      ['vm', named.join(',')],
      ['exclude-disk', excluded.join(',')],
      ['rpo', values.rpo],
      ['bandwidth', values.bandwidth],
    ],
  )
  return (
    <FormDialog
      title={old ? `Edit replication ${old.meta.name}` : 'Create a replication'}
      submit={old ? 'Save' : 'Create'}
      onSubmit={submit}
      onClose={onClose}
      disabled={wanted.length + named.length === 0 || (!old && (!values.name || !site))}
    >
      {(problem) =>
        !old && sites.status.empty ? (
          <p>
            This project has no site yet.{' '}
            <PageLink to={`/p/${project}/sites`}>Pair it with another cluster</PageLink> first.
          </p>
        ) : (
          <>
            {!old && (
              <div className="grid grid-cols-2 gap-3">
                <TextField label="Name" data-autofocus="" {...bind('name', problem, 'meta.name')} />
                <SelectField
                  label="Site"
                  status={sites.status}
                  options={choices(sites.names)}
                  {...bind('site', problem, 'spec.site')}
                  value={site}
                />
              </div>
            )}
            <TextField
              label="VMs with the labels"
              placeholder="app=shop"
              suggestions={[...new Set(labels.flat())].sort()}
              hint={
                wanted.length > 0
                  ? `Selects ${selected.map(({ meta }) => meta.name).join(', ') || 'no VM'}`
                  : undefined
              }
              {...bind('selector', problem, 'spec.selector')}
            />
            <div className="grid grid-cols-2 gap-3">
              <TextField
                label="VMs by name"
                suggestions={vms.names}
                {...bind('vms', problem, 'spec.vms')}
              />
              <TextField
                label="Excluded disks"
                placeholder="None"
                {...bind('excludedDisks', problem, 'spec.exclude_disks')}
              />
              <TextField
                label="RPO"
                hint="The greatest age of the standby's data"
                {...bind('rpo', problem, 'spec.rpo')}
              />
              <TextField
                label="Bandwidth per second"
                placeholder="No limit"
                {...bind('bandwidth', problem, 'spec.bandwidth')}
              />
            </div>
            {!old && <CommandLine text={command} stacked />}
          </>
        )
      }
    </FormDialog>
  )
}
