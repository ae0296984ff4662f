// The single sign-on redirect flow. Only this tab stores the attempt, so an attacker cannot sign it in with their own
// response (login CSRF).
import { signIn } from '../../api/actions'
import { withBase, withoutBase } from '../../api/base'
import { Problem, request } from '../../api/client'
import type { SignInAttempt } from '../../api/types'

const ATTEMPT = 'novacron.attempt'
const WANTED = 'novacron.wanted'
const LAST = 'novacron.provider'

/** The provider last used in this browser. */
export const lastProvider = () => localStorage.getItem(LAST)

/** Remembers the page to return to after sign-in. A path starting with two slashes would name another host. */
export function rememberReturnPath(): void {
  if (!/^\/(\/|signin)/.test(withoutBase(location.pathname) ?? '//'))
    sessionStorage.setItem(WANTED, location.pathname + location.search)
}

export async function startSignIn(provider: string): Promise<void> {
  const { url, attempt } = await request<SignInAttempt>('POST', '/v1/session/attempts', {
    body: { provider },
  })
  sessionStorage.setItem(ATTEMPT, attempt)
  location.assign(url)
}

/** Whether the current URL is a provider's redirect response. */
export const hasProviderResponse = () => /[?&](code|error)=/.test(location.search)

/** Removes the response from the address bar and history, signs in with it, and returns the page to open. */
export async function finish(name: string): Promise<string> {
  const { code, state, iss, error, error_description } = Object.fromEntries(
    new URLSearchParams(location.search),
  )
  history.replaceState(history.state, '', location.pathname)
  const attempt = take(ATTEMPT)
  // Check this before showing the error, because anyone can put an error text in a link.
  if (!attempt)
    throw refused(
      'this sign-in was not started in this tab, or was started at another address',
      `sign in again here, at ${location.origin}`,
    )
  if (error) throw refused(`the provider reported ${error}`, error_description)
  await signIn({ provider: { name, attempt, code, state, iss } })
  localStorage.setItem(LAST, name)
  return take(WANTED) ?? withBase('/')
}

function take(key: string): string | null {
  const value = sessionStorage.getItem(key)
  sessionStorage.removeItem(key)
  return value
}

const refused = (message: string, hint?: string) =>
  new Problem({ status: 401, code: 'unauthenticated', message, hint })
