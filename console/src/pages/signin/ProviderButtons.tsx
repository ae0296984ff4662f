// The buttons that lead to identity providers.
import { useEffect, useState } from 'react'
import { request } from '../../api/client'
import type { SignInProviders } from '../../api/types'
import { ProblemBox } from '../../components/Problem'
import { begin, lastProvider } from './attempt'
import { useSending } from './useSending'

/** Those that are listed, and the last one used: an organization's is not listed. */
export function ProviderButtons() {
  const [listed, setListed] = useState<string[]>([])
  // Not in the cache, which signing out empties under this page. If the server is away, the form says so.
  useEffect(() => {
    request<SignInProviders>('GET', '/v1/session/providers').then(({ providers }) => setListed(providers), () => undefined)
  }, [])
  return [...new Set([lastProvider(), ...listed])].map((name) => name && <ProviderButton key={name} name={name} />)
}

export function ProviderButton({ name, primary }: { name: string; primary?: boolean }) {
  const { problem, busy, submit } = useSending(() => begin(name))
  return (
    <>
      <button type="button" className={`btn w-full ${primary ? 'btn-primary' : ''}`} disabled={busy} onClick={submit}>
        <span className="truncate">Sign in with {name}</span>
      </button>
      {problem && <ProblemBox error={problem} compact />}
    </>
  )
}
