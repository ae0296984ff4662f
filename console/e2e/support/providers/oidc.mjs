// A real OpenID provider. Only its pages are ours, as those that it comes with fetch fonts; they ask for no password.
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import Provider from 'oidc-provider'
import { CLIENT, SECRET } from './client.mjs'
import { listen } from './loopback.mjs'

const html = (body) => `<!doctype html><link rel="icon" href="data:,"><title>Provider</title>${body}`
const LOGIN = '<form><label>Login <input name="login"></label><button>Agree</button><button name="deny">Deny</button></form>'
const SCOPES = { openid: ['sub'], profile: ['preferred_username'], email: ['email'], groups: ['groups'] }
const KEPT = ['AccessToken', 'DeviceCode', 'Grant', 'IdToken', 'Interaction', 'Session']

/** One that a world may register as `name`. Everybody is in the group `dev` of whom its `groups` say nothing else. */
export async function startOidc(world, name) {
  const { server, issuer, end } = await listen()
  const groups = {}
  const provider = new Provider(issuer, {
    clients: [{
      client_id: CLIENT, client_secret: SECRET, redirect_uris: [`${world.base}/signin/${name}`],
      grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
    }],
    jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
    cookies: { keys: [randomUUID()] },
    claims: SCOPES,
    pkce: { required: () => true },
    ttl: Object.fromEntries(KEPT.map((what) => [what, 600])),
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, preferred_username: sub, groups: groups[sub] ?? ['dev'] }) }),
    renderError: (context, error) => (context.body = error),
    features: {
      devInteractions: { enabled: false },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (context, form) => (context.body = html(form)),
        userCodeConfirmSource: (context, form, _client, _device, code) => (context.body = html(`${form}<button form="op.deviceConfirmForm">${code}</button>`)),
        successSource: (context) => (context.body = html('Done')),
      },
    },
  })
  const own = provider.callback()
  server.on('request', (request, response) => (request.url.startsWith('/interaction/') ? interact(provider, request, response) : own(request, response)))
  return { name, issuer, groups, end }
}

async function interact(provider, request, response) {
  const query = new URL(request.url, provider.issuer).searchParams
  if (query.has('deny')) return provider.interactionFinished(request, response, { error: 'access_denied', error_description: 'the user said no' })
  const accountId = query.get('login')
  if (!accountId) return response.setHeader('content-type', 'text/html').end(html(LOGIN))
  const grant = new provider.Grant({ accountId, clientId: CLIENT })
  grant.addOIDCScope(Object.keys(SCOPES).join(' '))
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } })
}

/** What a user does on its page. */
export async function agree(page, login) {
  await page.getByLabel('Login').fill(login)
  await page.getByRole('button', { name: 'Agree' }).click()
}
