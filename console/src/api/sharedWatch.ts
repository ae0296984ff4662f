// Shares one watch connection among the tabs that show a project, because a browser opens only six HTTP/1.1 connections
// to a server. The tab that holds a Web Lock connects and broadcasts; when it leaves, another one gets the lock.
import { BASE } from './base'
import { WatchConnection, type Report } from './watchConnection'

export interface Subscription {
  user: string
  project: string
  /** The revision from which this tab would resume. */
  revision: () => number
  report: (report: Report) => void
}

const JOIN = 'join'

/** Passes reports to the subscription until `signal` aborts. */
export function shareWatch(subscription: Subscription, signal: AbortSignal): void {
  const { user, project, revision, report } = subscription
  // Only secure contexts have locks.
  if (!('locks' in navigator)) {
    void new WatchConnection(project, revision(), signal, report).run()
    return
  }
  const name = JSON.stringify(['novacron-watch', BASE, user, project])
  const channel = new BroadcastChannel(name)
  let connection: WatchConnection | undefined
  channel.onmessage = ({ data }: MessageEvent<Report | typeof JOIN>) => {
    if (data === JOIN) {
      if (connection?.state) channel.postMessage(connection.state)
    } else if (!connection) report(data)
  }
  signal.addEventListener('abort', () => channel.close())
  channel.postMessage(JOIN)

  const broadcast = (each: Report) => {
    if (signal.aborted) return
    channel.postMessage(each)
    report(each)
  }
  navigator.locks
    .request(name, { signal }, () => {
      connection = new WatchConnection(project, revision(), signal, broadcast)
      return connection.run()
    })
    .catch((error: unknown) => {
      if (signal.aborted) return
      // A browser that blocks site data refuses the lock.
      if (!(error instanceof DOMException)) throw error
      channel.close()
      void new WatchConnection(project, revision(), signal, report).run()
    })
}
