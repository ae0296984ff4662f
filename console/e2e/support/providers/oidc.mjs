// A real OpenID provider. Its pages are replaced because the built-in ones fetch fonts, and they ask for no password.
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import Provider from 'oidc-provider'
import { CLIENT, SECRET } from './client.mjs'
import { listen } from './loopback.mjs'

const html = (body) =>
  `<!doctype html><link rel="icon" href="data:,"><title>Provider</title>${body}`
const LOGIN =
  '<form><label>Login <input name="login"></label><button>Agree</button><button name="deny">Deny</button></form>'
const SCOPES = {
  openid: ['sub'],
  profile: ['preferred_username'],
  email: ['email'],
  groups: ['groups'],
}
const TTL_KINDS = ['AccessToken', 'DeviceCode', 'Grant', 'IdToken', 'Interaction', 'Session']

/** Starts a provider that can be registered as `name`. Users are in the group `dev` unless `groups` says otherwise. */
export async function startOidc(server, name) {
  const { server: httpServer, issuer, end } = await listen()
  const groups = {}
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: CLIENT,
        client_secret: SECRET,
        redirect_uris: [`${server.base}/signin/${name}`],
        grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
      },
    ],
    jwks: {
      keys: [
        generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' }),
      ],
    },
    cookies: { keys: [randomUUID()] },
    claims: SCOPES,
    pkce: { required: () => true },
    ttl: Object.fromEntries(TTL_KINDS.map((what) => [what, 600])),
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, preferred_username: sub, groups: groups[sub] ?? ['dev'] }),
    }),
    renderError: (context, error) => (context.body = error),
    features: {
      devInteractions: { enabled: false },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (context, form) => (context.body = html(form)),
        userCodeConfirmSource: (context, form, _client, _device, code) =>
          (context.body = html(`${form}<button form="op.deviceConfirmForm">${code}</button>`)),
        successSource: (context) => (context.body = html('Done')),
      },
    },
  })
  const handleOidc = provider.callback()
  httpServer.on('request', (request, response) =>
    request.url.startsWith('/interaction/')
      ? interact(provider, request, response)
      : handleOidc(request, response),
  )
  return { name, issuer, groups, end }
}

async function interact(provider, request, response) {
  const query = new URL(request.url, provider.issuer).searchParams
  if (query.has('deny'))
    return provider.interactionFinished(request, response, {
      error: 'access_denied',
      error_description: 'the user said no',
    })
  const accountId = query.get('login')
  if (!accountId) return response.setHeader('content-type', 'text/html').end(html(LOGIN))
  const grant = new provider.Grant({ accountId, clientId: CLIENT })
  grant.addOIDCScope(Object.keys(SCOPES).join(' '))
  return provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  })
}

/** Signs in and consents on the provider's page. */
export async function agree(page, login) {
  await page.getByLabel('Login').fill(login)
  await page.getByRole('button', { name: 'Agree' }).click()
}
