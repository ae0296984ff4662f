// The way to an identity provider and back. Meanwhile the attempt is kept by this tab alone, so that nobody signs it in
// by sending it an answer of his own.
import { signIn } from '../../api/actions'
import { Problem, request } from '../../api/client'
import type { SignInAttempt } from '../../api/types'

const ATTEMPT = 'novacron.attempt'
const WANTED = 'novacron.wanted'
const LAST = 'novacron.provider'

/** The one that this browser was last let in by. */
export const lastProvider = () => localStorage.getItem(LAST)

/** Keeps the page that has to be left for the sign-in. Two slashes would name another host. */
export function noteWanted(): void {
  if (!/^\/(\/|signin)/.test(location.pathname)) sessionStorage.setItem(WANTED, location.pathname + location.search)
}

export async function begin(provider: string): Promise<void> {
  const { url, attempt } = await request<SignInAttempt>('POST', '/v1/session/attempts', { body: { provider } })
  sessionStorage.setItem(ATTEMPT, attempt)
  location.assign(url)
}

/** Whether the address is one that a provider has sent the browser back to. */
export const hasAnswer = () => /[?&](code|error)=/.test(location.search)

/** Takes the answer out of the address bar and the history, and signs in with it; gives the page to go to. */
export async function finish(name: string): Promise<string> {
  const { code, state, iss, error, error_description } = Object.fromEntries(new URLSearchParams(location.search))
  history.replaceState(history.state, '', location.pathname)
  const attempt = take(ATTEMPT)
  // Before the error: anybody can write one into a link.
  if (!attempt) throw refused('this sign-in was not begun in this tab, or at another address', `sign in again here, at ${location.origin}`)
  if (error) throw refused(`the provider says ${error}`, error_description)
  await signIn({ provider: { name, attempt, code, state, iss } })
  localStorage.setItem(LAST, name)
  return take(WANTED) ?? '/'
}

function take(key: string): string | null {
  const value = sessionStorage.getItem(key)
  sessionStorage.removeItem(key)
  return value
}

const refused = (message: string, hint?: string) => new Problem({ status: 401, code: 'unauthenticated', message, hint })
