// A mock GitHub Enterprise Server based on its documentation, with one user who always consents.
import { createHash, randomUUID } from 'node:crypto'
import { text } from 'node:stream/consumers'
import { CLIENT, SECRET } from './client.mjs'
import { listen } from './loopback.mjs'

const ORGANIZATION = { id: 1, login: 'octo' }
/** More than a page. */
const TEAMS = Array.from({ length: 120 }, (_, id) => ({
  id,
  slug: `team-${id}`,
  organization: ORGANIZATION,
}))

export async function startGithub(name) {
  const { server, issuer, end } = await listen()
  const user = { id: 583231, login: 'Mona', name: 'Mona Lisa', email: null }
  const [token, challenges] = [randomUUID(), new Map()]
  const authorize = ({ redirect_uri, state, code_challenge }) => {
    const code = randomUUID()
    challenges.set(code, code_challenge)
    return `${redirect_uri}?${new URLSearchParams({ code, state })}`
  }
  const redeem = ({ client_id, client_secret, code, code_verifier }) => {
    if (client_id !== CLIENT || client_secret !== SECRET)
      return { error: 'incorrect_client_credentials' }
    const good =
      challenges.get(code) === createHash('sha256').update(code_verifier).digest('base64url')
    challenges.delete(code)
    return good
      ? { access_token: token, token_type: 'bearer', scope: 'read:org' }
      : { error: 'bad_verification_code' }
  }
  server.on('request', async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, issuer)
    const {
      page = 1,
      per_page = 30,
      ...fields
    } = Object.fromEntries([...searchParams, ...new URLSearchParams(await text(request))])
    const json = (body, status = 200) =>
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
    if (pathname === '/login/oauth/authorize')
      return response.writeHead(302, { location: authorize(fields) }).end()
    if (pathname === '/login/oauth/access_token') return json(redeem(fields))
    if (request.headers.authorization !== `Bearer ${token}`)
      return json({ message: 'Bad credentials' }, 401)
    if (pathname === '/api/v3/user') return json(user)
    const list = { '/api/v3/user/orgs': [ORGANIZATION], '/api/v3/user/teams': TEAMS }[pathname]
    return list
      ? json(list.slice((page - 1) * per_page, page * per_page))
      : json({ message: 'Not Found' }, 404)
  })
  return { name, issuer, user, end }
}
