// An identity provider's sign-in page, which is also its redirect URI.
import { Link, useNavigate, useParams } from '@tanstack/react-router'
import { useEffect, useState } from 'react'
import { ProblemBox } from '../../components/Problem'
import { finish, hasProviderResponse } from './attempt'
import { SignInLayout } from './SignInLayout'
import { ProviderButton } from './ProviderButtons'

export function ProviderPage() {
  const navigate = useNavigate()
  const { provider } = useParams({ from: '/signin/$provider' })
  const [hasResponse] = useState(hasProviderResponse)
  const [error, setError] = useState<unknown>()
  useEffect(() => {
    if (hasProviderResponse())
      finish(provider)
        .then((href) => navigate({ href, replace: true }))
        .catch(setError)
  }, [provider, navigate])
  return (
    <SignInLayout title="Sign in to NovaCron">
      {error !== undefined && <ProblemBox error={error} />}
      {hasResponse && error === undefined ? (
        <p className="text-dim" role="status">
          Signing in …
        </p>
      ) : (
        <div className="mt-4 space-y-4">
          <ProviderButton name={provider} primary />
          <Link to="/signin" className="link block">
            Other ways to sign in
          </Link>
        </div>
      )}
    </SignInLayout>
  )
}
