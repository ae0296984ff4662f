// The form that sets a node's BMC and its power fencing.
import { useState } from 'react'
import { createObject, patchSpec } from '../../api/objects'
import type { Bmc } from '../../api/types'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { Checkbox } from '../../components/form/Checkbox'
import { SelectField, TextArea, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { requiredNumberField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'

/** The server's default. */
const DELAY_S = 120
const CIPHER_SUITES = [
  { value: '', label: 'Automatic' },
  { value: '17', label: '17 (SHA-256)' },
  { value: '3', label: '3 (SHA-1)' },
]

export function BmcDialog(props: { node: string; bmc?: Bmc; onClose: () => void }) {
  const { node, onClose } = props
  // Saving fails if another client changes the BMC while the form is open.
  const [old] = useState(props.bmc)
  const [fencing, setFencing] = useState(old?.spec.fencing ?? false)
  const { values, bind } = useForm({
    url: old?.spec.url ?? '',
    user: old?.spec.user ?? '',
    password: '',
    fingerprint: old?.spec.fingerprint ?? '',
    ca: old?.spec.ca ?? '',
    cipherSuite: String(old?.spec.cipher_suite ?? ''),
    delay: String(old?.spec.fencing_delay ?? DELAY_S),
  })
  const url = values.url.trim()
  const isIpmi = url.startsWith('ipmi:')
  const fingerprint = isIpmi ? '' : values.fingerprint
  const ca = isIpmi ? '' : values.ca
  const cipherSuite = isIpmi ? values.cipherSuite : ''
  // In a merge patch, `null` removes a field.
  const none = old ? null : undefined
  const submit = () => {
    const spec = {
      url,
      user: values.user,
      password: values.password || undefined,
      fingerprint: fingerprint || none,
      ca: ca || none,
      cipher_suite: Number(cipherSuite) || none,
      fencing,
      fencing_delay: requiredNumberField('spec.fencing_delay', values.delay),
    }
    return old ? patchSpec('bmc', old, spec) : createObject('bmc', '', node, spec)
  }
  const command = commandLine(
    ['node', 'set', node],
    [
      ['bmc', url],
      ['bmc-user', values.user],
      ['password-stdin', true],
      ['bmc-fingerprint', fingerprint],
      ['bmc-ca', ca && 'FILE'],
      ['bmc-cipher-suite', cipherSuite],
      ['power-fencing', String(fencing)],
      ['fencing-delay', fencing && `${values.delay}s`],
    ],
  )
  return (
    <FormDialog title={`BMC of ${node}`} submit="Save" onSubmit={submit} onClose={onClose}>
      {(problem) => (
        <>
          <TextField
            label="URL"
            data-autofocus=""
            placeholder="redfish://10.0.9.2 or ipmi://10.0.9.2"
            {...bind('url', problem, 'spec.url')}
          />
          <div className="grid gap-3 sm:grid-cols-2">
            <TextField label="User" {...bind('user', problem, 'spec.user')} />
            <TextField
              label="Password"
              type="password"
              autoComplete="new-password"
              placeholder={old && 'Unchanged'}
              {...bind('password', problem, 'spec.password')}
            />
          </div>
          {isIpmi ? (
            <SelectField label="Cipher suite" options={CIPHER_SUITES} {...bind('cipherSuite')} />
          ) : (
            <>
              <TextField
                label="Certificate fingerprint"
                hint="SHA-256. Only this certificate is then accepted"
                {...bind('fingerprint', problem, 'spec.fingerprint')}
              />
              <TextArea
                label="CA certificates"
                rows={2}
                hint="PEM. Without these or a fingerprint, the voters’ CAs are trusted"
                {...bind('ca', problem, 'spec.ca')}
              />
            </>
          )}
          <Checkbox
            multiline
            label="Power fencing: cut the power when the node is lost, which stops all its guests"
            checked={fencing}
            onChange={setFencing}
          />
          {fencing && (
            <TextField
              label="Delay in seconds"
              inputMode="numeric"
              {...bind('delay', problem, 'spec.fencing_delay')}
            />
          )}
          <CommandLine text={command} stacked />
        </>
      )}
    </FormDialog>
  )
}
