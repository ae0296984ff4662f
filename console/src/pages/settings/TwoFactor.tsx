// Two-factor authentication (TOTP) setup: the secret as a QR code and text, a confirmation code, then recovery codes.
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { chooseSecondFactor, offerSecondFactor } from '../../api/actions'
import { queryClient } from '../../api/cache'
import { sessionQuery } from '../../api/queries'
import { CopyButton } from '../../components/Copy'
import { Dialog } from '../../components/Dialog'
import { TextField } from '../../components/form/Field'
import { errorAt, FormDialog } from '../../components/form/FormDialog'
import { Loaded } from '../../components/Page'

const refreshAccount = () => queryClient.invalidateQueries({ queryKey: sessionQuery.queryKey })

export function EnableTwoFactor({ onClose }: { onClose: () => void }) {
  const offer = useQuery({ queryKey: ['second-factor'], queryFn: offerSecondFactor, gcTime: 0 })
  const [code, setCode] = useState('')
  const [password, setPassword] = useState('')
  const [codes, setCodes] = useState<string[]>()
  const close = () => {
    onClose()
    if (codes) void refreshAccount()
  }
  if (codes) return <RecoveryCodes codes={codes} onClose={close} />
  const submit = async () =>
    setCodes(await chooseSecondFactor({ password, secret: offer.data?.secret, code }))
  return (
    <FormDialog
      title="Enable two-factor authentication"
      submit="Enable"
      onSubmit={submit}
      onClose={onClose}
      stays
      disabled={!offer.data || !code || !password}
    >
      {(problem) => (
        <>
          <p>Scan this with an authenticator app, and type the code that it shows.</p>
          <Loaded query={offer} rows={5}>
            {({ qr, secret }) => (
              <div className="flex flex-wrap items-center gap-4">
                <QrCode rows={qr} />
                <p className="min-w-0 flex-1 text-dim">
                  Or enter the secret manually:{' '}
                  <code className="font-mono text-ink wrap-anywhere">{secret}</code>
                </p>
              </div>
            )}
          </Loaded>
          <TextField
            label="Code"
            inputMode="numeric"
            autoComplete="one-time-code"
            value={code}
            error={errorAt(problem, 'code')}
            onChange={(event) => setCode(event.target.value)}
          />
          <PasswordField
            value={password}
            error={errorAt(problem, 'password')}
            onChange={setPassword}
          />
        </>
      )}
    </FormDialog>
  )
}

export function DisableTwoFactor({ onClose }: { onClose: () => void }) {
  const [password, setPassword] = useState('')
  const [code, setCode] = useState('')
  const submit = async () => {
    await chooseSecondFactor({ password, second_factor: code })
    await refreshAccount()
  }
  return (
    <FormDialog
      title="Disable two-factor authentication"
      submit="Disable"
      danger
      onSubmit={submit}
      onClose={onClose}
      disabled={!password || !code}
    >
      {(problem) => (
        <>
          <p>You will sign in with only your password.</p>
          <TextField
            label="Authentication code"
            hint="Or one of your recovery codes"
            autoComplete="one-time-code"
            value={code}
            error={errorAt(problem, 'second_factor')}
            onChange={(event) => setCode(event.target.value)}
          />
          <PasswordField
            value={password}
            error={errorAt(problem, 'password')}
            onChange={setPassword}
          />
        </>
      )}
    </FormDialog>
  )
}

function PasswordField({
  value,
  error,
  onChange,
}: {
  value: string
  error?: string
  onChange: (value: string) => void
}) {
  return (
    <TextField
      label="Password"
      type="password"
      autoComplete="current-password"
      value={value}
      error={error}
      onChange={(event) => onChange(event.target.value)}
    />
  )
}

function QrCode({ rows }: { rows: string[] }) {
  // One box for each run of dark modules.
  const dark = rows.flatMap((row, y) =>
    Array.from(
      row.matchAll(/#+/g),
      (run) => `M${run.index} ${y}h${run[0].length}v1h-${run[0].length}z`,
    ),
  )
  return (
    <svg
      viewBox={`-4 -4 ${rows.length + 8} ${rows.length + 8}`}
      className="size-44 rounded bg-white"
      role="img"
      aria-label="The secret as a QR code"
      shapeRendering="crispEdges"
    >
      <path d={dark.join('')} fill="#000" />
    </svg>
  )
}

function RecoveryCodes({ codes, onClose }: { codes: string[]; onClose: () => void }) {
  return (
    <Dialog title="Recovery codes" onClose={onClose}>
      <p className="mb-3">
        Store these codes somewhere other than your phone. Each replaces the authenticator app for
        one sign-in. They are shown only once.
      </p>
      <pre className="mb-3 rounded-md bg-hover p-3 font-mono text-[13px]">{codes.join('\n')}</pre>
      <CopyButton text={codes.join('\n')} />
    </Dialog>
  )
}
