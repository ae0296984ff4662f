// The settings of a managed network that can change after its creation.
import type { Problem } from '../../api/client'
import type { Spec } from '../../api/requestTypes'
import type { Network } from '../../api/types'
import { TextField } from '../../components/form/Field'
import { errorAt } from '../../components/form/FormDialog'
import { splitList, wholeNumberField } from '../../components/form/parse'
import { flags } from './syntax'

export const EMPTY_MANAGED = { mtu: '', dns_servers: '', search_domains: '', router: '' }
export type ManagedForm = typeof EMPTY_MANAGED

const FLAGS: Record<keyof ManagedForm, string> = {
  mtu: '--mtu',
  dns_servers: '--dns-server',
  search_domains: '--search-domain',
  router: '--router',
}

/** The server omits empty lists. */
export function managedForm(spec: Partial<Network['spec']>): ManagedForm {
  return {
    mtu: String(spec.mtu ?? ''),
    dns_servers: spec.dns_servers?.join(' ') ?? '',
    search_domains: spec.search_domains?.join(' ') ?? '',
    router: spec.router ?? '',
  }
}

export function managedSpec(form: ManagedForm): Pick<Spec<'network'>, keyof ManagedForm> {
  const list = (text: string) => (text.trim() ? splitList(text) : undefined)
  return {
    mtu: wholeNumberField('spec.mtu', form.mtu),
    dns_servers: list(form.dns_servers),
    search_domains: list(form.search_domains),
    router: form.router.trim() || undefined,
  }
}

/** The flags for the fields that differ from `before`. */
export function managedFlags(form: ManagedForm, before = EMPTY_MANAGED): string {
  const names = (Object.keys(FLAGS) as (keyof ManagedForm)[]).filter(
    (name) => form[name].trim() !== before[name],
  )
  return names
    .map((name) => flags(FLAGS[name], form[name]) || ` --no-${name.replace('_', '-')}`)
    .join('')
}

export function ManagedFields({
  form,
  set,
  problem,
}: {
  form: ManagedForm
  set: (changed: Partial<ManagedForm>) => void
  problem: Problem | undefined
}) {
  const field = (name: keyof ManagedForm) => ({
    value: form[name],
    error: errorAt(problem, `spec.${name}`),
    onChange: (event: { target: { value: string } }) => set({ [name]: event.target.value }),
  })
  return (
    <div className="grid gap-3 sm:grid-cols-2">
      <TextField
        label="Router"
        placeholder="main"
        hint="Networks with the same router reach each other"
        {...field('router')}
      />
      <TextField
        label="MTU"
        placeholder="automatic"
        inputMode="numeric"
        hint="By default what the links allow, up to 1450"
        {...field('mtu')}
      />
      <TextField
        label="DNS servers"
        placeholder="the network’s own"
        hint="Up to three addresses"
        {...field('dns_servers')}
      />
      <TextField
        label="Search domains"
        placeholder="corp.example"
        hint="Searched after the network’s own"
        {...field('search_domains')}
      />
    </div>
  )
}
