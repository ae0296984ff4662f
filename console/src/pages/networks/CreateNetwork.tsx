// The form for a new network.
import { createObject } from '../../api/objects'
import { useSystemRole } from '../../api/queries'
import type { Schemas, Spec } from '../../api/requestTypes'
import { CommandLine } from '../../components/Copy'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { splitList, wholeNumberField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { BridgeField } from './BridgeField'
import { EMPTY_MANAGED, ManagedFields, managedFlags, managedSpec } from './ManagedFields'
import { flags } from './syntax'
import { UplinkField } from './UplinkField'

const KINDS: Choice<Schemas['NetworkKind']>[] = [
  { value: 'user', label: 'user: NAT with port forwarding' },
  { value: 'managed', label: 'managed: a private subnet across all nodes, requires root' },
  { value: 'bridge', label: 'bridge: attached to the LAN, requires root' },
]
const ANY_MAC = 'any-mac'
const FILTERING = [
  { value: '', label: 'Off' },
  { value: 'on', label: 'On: block spoofing, allow security groups' },
  { value: ANY_MAC, label: 'On, and NICs can set any free MAC address' },
]
const OUTBOUND = [
  { value: '', label: 'NAT' },
  { value: 'on', label: 'None: an isolated network' },
]
const EMPTY = {
  name: '',
  kind: 'user' as Schemas['NetworkKind'],
  bridge: '',
  uplink: '',
  vlan: '',
  filter: '',
  guest_addresses: '',
  subnet: '',
  subnet6: '',
  isolated: '',
  ...EMPTY_MANAGED,
}
type Form = typeof EMPTY

function specOf({
  kind,
  bridge,
  uplink,
  vlan,
  filter,
  guest_addresses,
  subnet,
  subnet6,
  isolated,
  ...managed
}: Form): Spec<'network'> {
  if (kind === 'bridge')
    return {
      kind,
      bridge: uplink ? undefined : bridge,
      uplink: uplink || undefined,
      vlan: wholeNumberField('spec.vlan', vlan),
      ...(filter ? { filter: true, guest_addresses: splitList(guest_addresses) } : {}),
      allow_mac_addresses: filter === ANY_MAC || undefined,
    }
  return kind === 'managed'
    ? {
        kind,
        subnet,
        subnet6: subnet6 || undefined,
        isolated: isolated ? true : undefined,
        ...managedSpec(managed),
      }
    : { kind }
}

function commandOf({
  name,
  kind,
  bridge,
  uplink,
  vlan,
  filter,
  guest_addresses,
  subnet,
  subnet6,
  isolated,
  ...managed
}: Form): string {
  const command = `novacron network create ${name || 'NAME'}`
  const link = uplink ? flags('--uplink', uplink) : flags('--bridge', bridge)
  if (kind === 'bridge')
    return `${command}${link}${flags('--vlan', vlan)}${filter && ` --filter${flags('--guest-addresses', guest_addresses)}`}${filter === ANY_MAC ? ' --allow-mac-addresses' : ''}`
  return kind === 'managed'
    ? `${command}${flags('--subnet', `${subnet} ${subnet6}`)}${isolated && ' --isolated'}${managedFlags(managed)}`
    : command
}

export function CreateNetwork({ project, onClose }: { project: string; onClose: () => void }) {
  const { values: form, set } = useForm(EMPTY)
  const hasSystemRole = useSystemRole()
  const incomplete =
    !form.name ||
    (form.kind === 'bridge' && !form.bridge && !form.uplink) ||
    (form.kind === 'managed' && !form.subnet)
  return (
    <FormDialog
      title="Create a network"
      submit="Create"
      requires={form.kind === 'bridge' ? { permission: 'network:bridge', system: true } : []}
      onSubmit={() => createObject('network', project, form.name, specOf(form))}
      onClose={onClose}
      disabled={incomplete}
    >
      {(problem) => {
        const field = (name: keyof Form) => ({
          value: form[name],
          error: errorAt(problem, name === 'name' ? 'meta.name' : `spec.${name}`),
          onChange: (event: { target: { value: string } }) =>
            set({ [name]: event.target.value.trim() }),
        })
        return (
          <>
            <TextField label="Name" data-autofocus="" {...field('name')} />
            <SelectField label="Kind" options={KINDS} {...field('kind')} />
            {form.kind === 'managed' && (
              <>
                <TextField
                  label="IPv4 subnet"
                  placeholder="10.10.0.0/24"
                  hint="From /16 to /29. Other networks may use the same addresses"
                  {...field('subnet')}
                />
                <TextField
                  label="IPv6 subnet"
                  placeholder="fd10::/64"
                  hint="Optional"
                  {...field('subnet6')}
                />
                <SelectField label="Outbound traffic" options={OUTBOUND} {...field('isolated')} />
                <ManagedFields form={form} set={set} problem={problem} />
              </>
            )}
            {form.kind === 'bridge' && (
              <>
                {hasSystemRole && <UplinkField {...field('uplink')} />}
                {!form.uplink && <BridgeField {...field('bridge')} />}
                <TextField
                  label="VLAN tag"
                  inputMode="numeric"
                  hint="Optional, from 1 to 4094"
                  {...field('vlan')}
                />
                <SelectField label="Filtering" options={FILTERING} {...field('filter')} />
                {form.filter && (
                  <TextField
                    label="Guest addresses"
                    placeholder="192.0.2.128/25"
                    hint="The only blocks that guests may use, separated by commas"
                    {...field('guest_addresses')}
                  />
                )}
              </>
            )}
            <CommandLine text={commandOf(form)} />
          </>
        )
      }}
    </FormDialog>
  )
}
