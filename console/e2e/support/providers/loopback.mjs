// A web server in the test process. Browsers treat `localhost` as a different site from the console's 127.0.0.1.
import { once } from 'node:events'
import { createServer } from 'node:http'

export async function listen() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    server,
    issuer: `http://localhost:${server.address().port}`,
    end: () => server.close().closeAllConnections(),
  }
}
