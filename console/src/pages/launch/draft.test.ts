import { expect, test } from 'vitest'
import { readPorts } from '../../components/vm/portForwards'
import { cliLine, EMPTY_FORM, proposeName, readForm } from './draft'

const form = { ...EMPTY_FORM, image: 'debian-12', name: 'web' }

test('the CLI command matches the form', () => {
  const full = {
    ...form,
    cpus: '4',
    memory: '4 GiB',
    disk: '20g',
    ports: '8080:80, 53:53/udp',
    restart: 'always' as const,
    labels: 'tier=web',
  }
  expect(cliLine(full, true)).toBe(
    'novacron launch debian-12 web --cpus 4 --memory 4GiB --disk 20GiB --port 8080:80 --port 53:53/udp --restart always --label tier=web --no-ssh-key',
  )
})

test('restart policies are spelled as the command line does', () => {
  expect(cliLine({ ...form, restart: 'never' }, true)).toContain('--restart never')
  expect(cliLine(form, true)).not.toContain('--restart')
})

test('high availability is sent only when enabled', () => {
  expect(cliLine({ ...form, ha: 'restart' }, true)).toContain('--ha restart')
  expect(readForm({ ...form, ha: 'restart' }, true).draft.spec.ha).toBe('restart')
  expect(readForm(form, true).draft.spec.ha).toBeUndefined()
})

test('NUMA policy and pinning are sent only when not the default', () => {
  const strict = { ...form, numa: 'strict' as const, pinned: true }
  expect(cliLine(strict, true)).toContain('--numa strict --pinned')
  expect(readForm(strict, true).draft.spec).toMatchObject({ numa: 'strict', pinned: true })
  const defaults = readForm(form, true).draft.spec
  expect([defaults.numa, defaults.pinned]).toEqual([undefined, undefined])
})

test('an image without a disk gets none', () => {
  expect(cliLine(form, false)).not.toContain('--disk')
  expect(readForm(form, false).draft.spec.disks).toBeUndefined()
})

test('without an image a VM gets an empty disk and no cloud-init', () => {
  const empty = {
    ...form,
    image: '',
    empty: true,
    sshKey: 'ssh-ed25519 AAAA me',
    password: 'hunter2',
  }
  const { draft, errors } = readForm(empty, true)
  expect(errors).toEqual({})
  expect(draft.spec.image).toBeUndefined()
  expect(draft.spec.disks).toEqual([{ name: 'root', size: 20 * 2 ** 30, pool: undefined }])
  expect(draft.spec.cloud_init).toBeUndefined()
  expect(cliLine(empty, true)).toBe(
    'novacron vm create web --cpus 2 --memory 2GiB --disk 20GiB && novacron start web',
  )
})

test('without a size it gets no disk at all, whatever the pool', () => {
  const bare = { ...form, image: '', empty: true, disk: '', pool: 'fast' }
  expect(readForm(bare, true).draft.spec.disks).toBeUndefined()
  expect(cliLine(bare, true)).toBe(
    'novacron vm create web --cpus 2 --memory 2GiB && novacron start web',
  )
})

test('no image is chosen only on purpose', () => {
  expect(readForm({ ...form, image: '' }, true).errors['spec.image']).toBe('Choose an image')
})

test('the command line contains no secrets', () => {
  const line = cliLine({ ...form, password: 'hunter2', sshKey: 'ssh-ed25519 AAAA me' }, true)
  expect(line).not.toContain('hunter2')
  expect(line).toContain('--password-stdin')
  expect(line).toContain('--ssh-key KEY.pub')
})

test('shell metacharacters are quoted', () => {
  expect(cliLine({ ...form, name: 'a; reboot' }, true)).toContain("'a; reboot'")
  expect(cliLine({ ...form, labels: "x=it's" }, true)).toContain(`'x=it'\\''s'`)
})

test('the form becomes the draft of a running VM', () => {
  const { draft, errors } = readForm(
    { ...form, ports: '127.0.0.1:8080:80', labels: 'a=b', sshKey: 'ssh-ed25519 AAAA me' },
    true,
  )
  expect(errors).toEqual({})
  expect(draft).toEqual({
    meta: { name: 'web', labels: { a: 'b' } },
    spec: {
      run: 'running',
      image: 'debian-12',
      cpus: 2,
      memory: 2 * 2 ** 30,
      restart: 'on_failure',
      disks: [{ name: 'root', size: 20 * 2 ** 30, pool: undefined }],
      nics: [
        {
          network: undefined,
          ports: [{ host: 8080, guest: 80, protocol: 'tcp', address: '127.0.0.1' }],
        },
      ],
      cloud_init: { ssh_keys: ['ssh-ed25519 AAAA me'] },
    },
  })
})

test('validation errors are keyed by field', () => {
  const { errors } = readForm(
    {
      ...form,
      name: 'Web!',
      cpus: '0',
      memory: 'lots',
      disk: 'x',
      ports: '80',
      sshKey: 'mykey',
      labels: 'tier',
    },
    true,
  )
  expect(Object.keys(errors).sort()).toEqual([
    'meta.labels',
    'meta.name',
    'spec.cloud_init.ssh_keys',
    'spec.cpus',
    'spec.disks',
    'spec.memory',
    'spec.nics',
  ])
})

test('a size without a unit and a private key are refused', () => {
  const { errors } = readForm(
    { ...form, memory: '4096', sshKey: '-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA' },
    true,
  )
  expect(errors['spec.memory']).toContain('did you mean 4096MiB?')
  expect(errors['spec.cloud_init.ssh_keys']).toContain('private key')
})

test('port forwards are read as the command line reads them', () => {
  expect(readPorts('[::1]:8080:80')).toEqual([
    { address: '::1', host: 8080, guest: 80, protocol: 'tcp' },
  ])
  for (const bad of ['80', 'a:b', '0:80', '80:0', '70000:80', '8080:80/sctp'])
    expect(typeof readPorts(bad), bad).toBe('string')
})

test('the proposed name is free', () => {
  expect(proposeName('debian-12', ['debian-1', 'debian-2'])).toBe('debian-3')
})

test('a catalogue entry is requested by its name', () => {
  const published = { ...form, image: 'debian/12' }
  expect(readForm(published, true).draft.spec.image).toBe('debian/12')
  expect(cliLine(published, true)).toContain('novacron launch debian/12 web')
  expect(proposeName('debian/12', [])).toBe('debian-1')
})

test('machine settings are sent only when not the default', () => {
  const windows = {
    ...form,
    image: 'win11',
    preset: 'windows' as const,
    firmware: 'uefi_secure' as const,
    cpuModel: 'host' as const,
    tpm: true,
    boot: 'cdrom' as const,
  }
  const { spec } = readForm(windows, true, true).draft
  expect(spec).toMatchObject({
    preset: 'windows',
    firmware: 'uefi_secure',
    cpu_model: 'host',
    tpm: true,
    boot: ['cd0', 'root'],
  })
  expect(cliLine(windows, true, true)).toContain(
    '--preset windows --firmware uefi-secure --cpu-model host --tpm=true --boot cd0,root',
  )
  const defaults = readForm(form, true).draft.spec
  expect([defaults.preset, defaults.firmware, defaults.tpm, defaults.boot]).toEqual([
    undefined,
    undefined,
    undefined,
    undefined,
  ])
  // There is nothing to order without a CD-ROM drive.
  expect(readForm({ ...form, boot: 'cdrom' }, true).draft.spec.boot).toBeUndefined()
})
