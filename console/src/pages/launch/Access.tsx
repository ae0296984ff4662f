// Guest access for a new VM: SSH keys, a password or cloud-init user data.
import { useEffect, useRef } from 'react'
import { TextArea, TextField } from '../../components/form/Field'
import { useStored } from '../../components/hooks'
import { isPrivateKey } from './draft'
import type { PartProps } from './LaunchPage'

export function Access({ form, set, errors }: PartProps) {
  // A public key is not secret, so it is remembered for the next launch.
  const [kept, keep] = useStored('ssh-key', '')
  const initialized = useRef(false)
  useEffect(() => {
    if (initialized.current) return
    initialized.current = true
    if (kept && !form.sshKey) set({ sshKey: kept })
  }, [kept, form.sshKey, set])
  return (
    <section className="space-y-4">
      <h2 className="text-base font-semibold">Access</h2>
      <TextArea
        label="SSH public keys"
        rows={2}
        value={form.sshKey}
        error={errors['spec.cloud_init.ssh_keys']}
        placeholder="ssh-ed25519 AAAA… you@host"
        hint="One per line, for the image’s default user. Remembered in this browser"
        onChange={(event) => {
          set({ sshKey: event.target.value })
          if (!isPrivateKey(event.target.value)) keep(event.target.value)
        }}
      />
      <div className="max-w-sm">
        <TextField
          label="Password"
          type="password"
          autoComplete="new-password"
          value={form.password}
          error={errors['spec.cloud_init.password']}
          hint="For the serial console. Stored encrypted and never shown again"
          onChange={(event) => set({ password: event.target.value })}
        />
      </div>
      <details>
        <summary className="font-medium">Cloud-init user data{form.userData && ' ●'}</summary>
        <div className="mt-2">
          <TextArea
            label="User data"
            rows={8}
            value={form.userData}
            error={errors['spec.cloud_init.user_data']}
            placeholder={'#cloud-config\npackages:\n  - nginx'}
            hint="Overrides the key and password above where they conflict"
            onChange={(event) => set({ userData: event.target.value })}
          />
        </div>
      </details>
    </section>
  )
}
