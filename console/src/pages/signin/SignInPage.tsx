// The sign-in page: password, single sign-on, or a link whose fragment holds a one-time code or an invitation.
import { useNavigate, useSearch } from '@tanstack/react-router'
import { useCallback, useEffect, useState } from 'react'
import { signIn } from '../../api/actions'
import { queryClient } from '../../api/cache'
import type { SignIn } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { ProblemBox } from '../../components/Problem'
import { SignInLayout } from './SignInLayout'
import { InvitationForm } from './InvitationForm'
import { PasswordForm } from './PasswordForm'
import { ProviderButtons } from './ProviderButtons'

interface Link {
  code?: string
  invitation?: string
  user?: string
}

let taken: Link = {}

/** Reads the link once and takes it out of the address bar and the history. */
function takeLink(): Link {
  const fragment = Object.fromEntries(new URLSearchParams(window.location.hash.slice(1))) as Link
  if (fragment.code || fragment.invitation) {
    taken = fragment
    window.history.replaceState(window.history.state, '', window.location.pathname)
  }
  return taken
}

export function SignInPage() {
  const navigate = useNavigate()
  const { ended } = useSearch({ from: '/signin' })
  const [error, setError] = useState<unknown>()
  const [link] = useState(takeLink)
  const enter = useCallback(
    async (how: SignIn) => {
      await signIn(how)
      taken = {}
      queryClient.clear()
      await navigate({ to: '/' })
    },
    [navigate],
  )

  useEffect(() => {
    if (!link.code || taken !== link) return
    taken = {} // good for one use
    enter({ code: link.code }).catch(setError)
  }, [link, enter])

  return (
    <SignInLayout title={link.invitation ? `Welcome, ${link.user}` : 'Sign in to NovaCron'}>
      {error !== undefined && <ProblemBox error={error} />}
      {link.invitation ? (
        <InvitationForm user={link.user ?? ''} code={link.invitation} enter={enter} />
      ) : link.code && error === undefined ? (
        <p className="text-dim" role="status">
          Signing in …
        </p>
      ) : (
        <div className="space-y-4">
          {ended && <p>Your session has ended.</p>}
          <PasswordForm enter={enter} />
          <ProviderButtons />
          <hr className="border-line" />
          <p className="text-dim">
            No password? Run this command on a NovaCron host to get a sign-in link. The link works
            once and expires in five minutes.
          </p>
          <CommandLine text="novacron web" />
        </div>
      )}
    </SignInLayout>
  )
}
