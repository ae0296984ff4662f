// The container form, as a request and as the equivalent CLI command.
import type { VmDraft } from '../../api/types'
import type { FieldErrors } from '../../components/form/parse'
import { readQuantity } from '../../components/quantity'
import { readPorts } from '../../components/vm/portForwards'

export interface ContainerForm {
  driver: 'containerd' | 'docker'
  image: string
  name: string
  cpus: string
  memory: string
  network: string
  ports: string
  entrypoint: string
  /** One argument or variable per line. */
  command: string
  env: string
  volumes: { name: string; path: string; size: string }[]
  user: string
  shmSize: string
  username: string
  password: string
}

export const EMPTY_CONTAINER: ContainerForm = {
  driver: 'containerd',
  image: '',
  name: '',
  cpus: '1',
  memory: '512MiB',
  network: '',
  ports: '',
  entrypoint: '',
  command: '',
  env: '',
  volumes: [],
  user: '',
  shmSize: '',
  username: '',
  password: '',
}

export const lines = (text: string): string[] => text.split(/\r?\n/).filter((line) => line.trim())

/** `imported` says that the image is one of the project's. */
export function readContainer(
  form: ContainerForm,
  imported: boolean,
): { draft: VmDraft; errors: FieldErrors } {
  const errors: FieldErrors = {}
  const checked = <T>(field: string, value: T | string, fallback: T): T => {
    if (typeof value !== 'string') return value
    errors[field] = value
    return fallback
  }
  const volumes = form.volumes.map(({ name, path, size }) => {
    if (!name || !path.startsWith('/'))
      errors['spec.disks'] = 'Each volume needs a name and an absolute path'
    return { name, path, size: checked<number>('spec.disks', readQuantity(size, 'storage'), 0) }
  })
  const cpus = Number(form.cpus)
  if (!Number.isInteger(cpus) || cpus < 1)
    errors['spec.cpus'] = 'Write a whole number from 1 to 1024'
  const image = form.image.trim()
  const spec: VmDraft['spec'] = {
    driver: form.driver,
    run: 'running',
    cpus,
    memory: checked<number>('spec.memory', readQuantity(form.memory, 'memory'), 0),
    ...(imported && { image }),
    disks: volumes.map(({ name, size }) => ({ name, size })),
    nics: [
      {
        ...(form.network && { network: form.network }),
        ports: checked('spec.nics', readPorts(form.ports), []),
      },
    ],
    container: {
      ...(!imported && { image }),
      ...(!imported && form.username && { username: form.username, password: form.password }),
      ...(form.entrypoint.trim() && { entrypoint: [form.entrypoint.trim()] }),
      ...(form.user.trim() && { user: form.user.trim() }),
      ...(form.shmSize.trim() && {
        shm_size: checked<number>(
          'spec.container.shm_size',
          readQuantity(form.shmSize, 'memory'),
          0,
        ),
      }),
      command: lines(form.command),
      env: lines(form.env),
      mounts: volumes.map(({ name, path }) => ({ disk: name, path })),
    },
  }
  return { draft: { meta: { name: form.name }, spec }, errors }
}

export function containerLine(form: ContainerForm): string {
  const flag = (name: string, values: string[]) =>
    values.filter(Boolean).flatMap((value) => [`--${name}`, value])
  const command = lines(form.command)
  const words = [
    'novacron',
    'launch',
    form.image.trim() || 'IMAGE',
    form.name || 'NAME',
    '--driver',
    form.driver,
    ...flag('cpus', [form.cpus]),
    ...flag('memory', [form.memory.replaceAll(' ', '')]),
    ...flag('network', [form.network]),
    ...flag('port', form.ports.split(/[\s,]+/)),
    ...flag('entrypoint', [form.entrypoint.trim()]),
    ...flag('user', [form.user.trim()]),
    ...flag('shm-size', [form.shmSize.replaceAll(' ', '')]),
    ...flag('env', lines(form.env)),
    ...flag(
      'mount',
      form.volumes.map(({ name, path, size }) => `${name}:${path}:${size.replaceAll(' ', '')}`),
    ),
    ...(form.username ? ['--registry-user', form.username, '--registry-password-stdin'] : []),
    ...(command.length > 0 ? ['--', ...command] : []),
  ]
  return words
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(' ')
}
