// A container's image, command and environment.
import type { ReactNode } from 'react'
import type { Vm, VmPatch } from '../../../api/types'
import { TextArea, TextField } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { DetailList } from '../../../components/Page'
import { imageOf } from '../../../components/vm/driver'
import { lines } from '../../vms/containerDraft'
import { Section, type FormProps } from './Section'

interface ContainerForm {
  /** Undefined for an imported image, which cannot change. */
  image: string | undefined
  command: string
  env: string
  /** The stored lists. An argument may be empty or have several lines, so an unedited list is not sent. */
  before: { command: string; env: string }
}

/** The server omits empty lists. */
const settingsOf = (vm: Vm): Partial<NonNullable<Vm['spec']['container']>> =>
  vm.spec.container ?? {}

export function Container({ vm }: { vm: Vm }) {
  const { command = [], env = [], mounts = [] } = settingsOf(vm)
  const details: [string, ReactNode][] = [
    ['Image', imageOf(vm) ?? '–'],
    [
      'Command',
      command.length > 0 ? (
        <code key="command" className="font-mono text-[13px]">
          {command.join(' ')}
        </code>
      ) : (
        'the image’s own'
      ),
    ],
    ['Environment', env.map((pair) => pair.split('=')[0]).join(', ') || '–'],
    ['Mounts', mounts.map((mount) => `${mount.disk} at ${mount.path}`).join(', ') || '–'],
  ]
  return (
    <Section
      title="Container"
      vm={vm}
      initial={initialForm}
      read={read}
      fields={(props) => <Fields {...props} />}
    >
      <DetailList details={details} />
    </Section>
  )
}

function initialForm(vm: Vm): ContainerForm {
  const { image, command = [], env = [] } = settingsOf(vm)
  const before = { command: command.join('\n'), env: env.join('\n') }
  return { image: image ?? undefined, ...before, before }
}

function read({ image, command, env, before }: ContainerForm): VmPatch {
  const container = {
    image,
    ...(command !== before.command && { command: lines(command) }),
    ...(env !== before.env && { env: lines(env) }),
  }
  return { spec: { container } }
}

function Fields({ form, set, problem }: FormProps<ContainerForm>) {
  return (
    <div className="space-y-3">
      {form.image !== undefined && (
        <TextField
          label="Image"
          value={form.image}
          error={errorAt(problem, 'spec.container.image')}
          onChange={(event) => set({ image: event.target.value })}
        />
      )}
      <TextArea
        label="Command"
        rows={2}
        hint="One argument per line"
        value={form.command}
        onChange={(event) => set({ command: event.target.value })}
      />
      <TextArea
        label="Environment"
        hint="One NAME=value per line"
        value={form.env}
        onChange={(event) => set({ env: event.target.value })}
      />
      <p className="text-dim">
        After a change, the next start discards all files outside the volumes.
      </p>
    </div>
  )
}
