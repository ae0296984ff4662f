// The choice of encryption for a new volume, and the rotation of a volume's key.
import { rotateVolumeKey } from '../../api/actions'
import type { Volume } from '../../api/types'
import { SelectField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { dateTime } from '../../components/format'

/** Without a choice, the server decides. */
export type Encryption = '' | 'true' | 'false'

export const encryptedOf = (choice: Encryption): boolean | undefined =>
  choice ? choice === 'true' : undefined

interface FieldProps {
  value: Encryption
  onChange: (value: Encryption) => void
  error?: string
  defaultLabel?: string
}

export function EncryptionField({ value, onChange, error, defaultLabel }: FieldProps) {
  return (
    <SelectField
      label="Encryption"
      value={value}
      error={error}
      onChange={(event) => onChange(event.target.value as Encryption)}
      options={[
        { value: '', label: defaultLabel ?? 'Default of the pool or project' },
        { value: 'true', label: 'Encrypted' },
        { value: 'false', label: 'Not encrypted' },
      ]}
    />
  )
}

export function RotateKeyDialog({ volume, onClose }: { volume: Volume; onClose: () => void }) {
  const created = volume.status.encryption?.key_created_at
  return (
    <FormDialog
      title={`Rotate the key of ${volume.meta.name}?`}
      submit="Rotate"
      onSubmit={() => rotateVolumeKey(volume)}
      onClose={onClose}
    >
      {() => (
        <p>
          {created && `The key dates from ${dateTime(created)}. `}
          Its VM keeps running. Earlier state backups cannot open the volume afterwards, so make a
          new one.
        </p>
      )}
    </FormDialog>
  )
}
