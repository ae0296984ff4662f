// The path below which a reverse proxy serves the console and the API. The server writes it into the page.

function readBase(): string {
  if (typeof document === 'undefined') return ''
  const content = document.querySelector('meta[name="novacron-base"]')?.getAttribute('content')
  return content?.startsWith('/') ? content.replace(/\/$/, '') : ''
}

/** Starts with a slash and does not end with one, or is empty. */
export const BASE = readBase()

/** The path that the browser must request for a path of the API or the console. */
export const withBase = (path: string): string => BASE + path

/** The reverse of `withBase`. Returns `undefined` for a path outside the base. */
export function withoutBase(path: string): string | undefined {
  return `${path}/`.startsWith(`${BASE}/`) ? path.slice(BASE.length) || '/' : undefined
}
