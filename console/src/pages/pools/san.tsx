// The LUN of a SAN pool: its form fields, and the state of its paths.
import type { Problem } from '../../api/client'
import type { Schemas, Spec } from '../../api/requestTypes'
import type { Pool } from '../../api/types'
import { Dialog } from '../../components/Dialog'
import { Checkbox } from '../../components/form/Checkbox'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { errorAt } from '../../components/form/FormDialog'
import { splitList, wholeNumberField } from '../../components/form/parse'
import { StateMark } from '../../components/StateMark'

export interface SanForm {
  transport: Schemas['SanTransport']
  portals: string
  target: string
  lun: string
  device: string
  chapUser: string
  chapPassword: string
  wipe: boolean
}

interface Props {
  values: SanForm
  set: (change: Partial<SanForm>) => void
  problem: Problem | undefined
}

const TRANSPORTS: Choice<SanForm['transport']>[] = [
  { value: 'iscsi', label: 'iSCSI' },
  { value: 'nvme_tcp', label: 'NVMe/TCP' },
  { value: 'device', label: 'Fibre Channel or another device' },
]

export function sanFormOf(san?: Pool['spec']['san']): SanForm {
  return {
    transport: san?.transport ?? 'iscsi',
    portals: san?.portals.join(', ') ?? '',
    target: san?.target ?? '',
    lun: String(san?.lun ?? ''),
    device: san?.device ?? '',
    chapUser: san?.chap_user ?? '',
    chapPassword: '',
    wipe: san?.wipe ?? false,
  }
}

export function sanSpecOf(form: SanForm): NonNullable<Spec<'pool'>['san']> {
  const { transport, wipe } = form
  if (transport === 'device') return { transport, wipe, device: form.device.trim() }
  const hasChap = transport === 'iscsi'
  return {
    transport,
    wipe,
    portals: splitList(form.portals),
    target: form.target.trim(),
    lun: wholeNumberField('spec.san.lun', form.lun),
    chap_user: (hasChap && form.chapUser) || undefined,
    chap_password: (hasChap && form.chapPassword) || undefined,
  }
}

/** An empty password keeps the stored one, and an empty user turns CHAP off. */
export function sanPatchOf(form: SanForm) {
  return {
    portals: splitList(form.portals),
    chap_user: form.chapUser || null,
    chap_password: form.chapUser ? form.chapPassword || undefined : null,
    wipe: form.wipe,
  }
}

/** The flags of `pool create`, by name. */
export function sanFlagsOf(form: SanForm): [string, string][] {
  if (form.transport === 'device') return [['device', form.device]]
  return [
    [form.transport.replace('_', '-'), splitList(form.portals).join(',')],
    ['target', form.target],
    ['lun', form.lun],
    ['chap-user', form.transport === 'iscsi' ? form.chapUser : ''],
  ]
}

/** The fields that cannot change after the pool's creation. */
export function LunFields({ values, set, problem }: Props) {
  const isIscsi = values.transport === 'iscsi'
  return (
    <>
      <SelectField
        label="Transport"
        value={values.transport}
        options={TRANSPORTS}
        onChange={(event) => set({ transport: event.target.value as SanForm['transport'] })}
      />
      {values.transport === 'device' ? (
        <TextField
          label="Device"
          value={values.device}
          placeholder="/dev/disk/by-id/wwn-0x6001…"
          hint="The same path on every node"
          error={errorAt(problem, 'spec.san.device')}
          onChange={(event) => set({ device: event.target.value })}
        />
      ) : (
        <div className="grid grid-cols-[2fr_1fr] gap-3">
          <TextField
            label="Target"
            value={values.target}
            placeholder={`${isIscsi ? 'iqn' : 'nqn'}.2026-01.com.example:vms`}
            error={errorAt(problem, 'spec.san.target')}
            onChange={(event) => set({ target: event.target.value })}
          />
          <TextField
            label={isIscsi ? 'LUN number' : 'Namespace ID'}
            inputMode="numeric"
            value={values.lun}
            placeholder={isIscsi ? '0' : '1'}
            error={errorAt(problem, 'spec.san.lun')}
            onChange={(event) => set({ lun: event.target.value })}
          />
        </div>
      )}
    </>
  )
}

export function SanAccessFields(props: Props & { isInitialized?: boolean; hasPassword?: boolean }) {
  const { values, set, problem } = props
  return (
    <>
      {values.transport !== 'device' && (
        <TextField
          label="Portals"
          value={values.portals}
          placeholder="10.0.0.5, 10.0.1.5"
          hint="One IP address of the array for each path"
          error={errorAt(problem, 'spec.san.portals')}
          onChange={(event) => set({ portals: event.target.value })}
        />
      )}
      {values.transport === 'iscsi' && (
        <div className="grid grid-cols-2 gap-3">
          <TextField
            label="CHAP user (optional)"
            value={values.chapUser}
            error={errorAt(problem, 'spec.san.chap_user')}
            onChange={(event) => set({ chapUser: event.target.value })}
          />
          <TextField
            label="CHAP password"
            type="password"
            autoComplete="off"
            value={values.chapPassword}
            hint={props.hasPassword ? 'Empty: keep the stored password' : undefined}
            error={errorAt(problem, 'spec.san.chap_password')}
            onChange={(event) => set({ chapPassword: event.target.value })}
          />
        </div>
      )}
      {!props.isInitialized && (
        <Checkbox
          label="Erase the LUN if it holds a file system or other data"
          checked={values.wipe}
          onChange={(wipe) => set({ wipe })}
        />
      )}
    </>
  )
}

/** The server omits an empty list. */
export const pathsOf = (usage: Schemas['PoolUsage']): Schemas['SanPath'][] => usage.paths ?? []

export function PathsDialog({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  return (
    <Dialog title={`Paths of pool ${pool.meta.name}`} onClose={onClose}>
      <div className="flex flex-col gap-3">
        {pool.status.reason && <p className="text-dim">{pool.status.reason}</p>}
        {pool.status.nodes.map(({ node, usage }) => (
          <section key={node} aria-label={`Node ${node}`}>
            <h3 className="font-semibold">{node}</h3>
            {usage.error && <p>{usage.error}</p>}
            <ul>
              {pathsOf(usage).map(({ name, error }) => (
                <li key={name} className="flex justify-between gap-3">
                  {name}
                  <StateMark
                    state={error ? 'failed' : 'ready'}
                    word={error ? `down: ${error}` : 'up'}
                  />
                </li>
              ))}
            </ul>
          </section>
        ))}
      </div>
    </Dialog>
  )
}
