// The browser tab's view of the watch stream. It reports its state and passes batches of changes to a listener; it does not
// touch the cache. A hidden tab leaves the stream, and catches up when it is shown.
//
//   connecting ─▶ live ─▶ lost ─▶ live …        any ─▶ closed
import { readChange, type Change } from './changes'
import { shareWatch } from './sharedWatch'
import { whileVisible } from './visibility'
import { revisionAfter, type Report } from './watchConnection'

export type LiveState =
  { state: 'connecting' } | { state: 'live' } | { state: 'lost'; since: Date } | { state: 'closed' }

interface Hooks {
  changes: (changes: Change[]) => void
  state: (state: LiveState) => void
  signedOut: () => void
}

const BATCH_MS = 100
/** Under a steady flow of changes, fewer renders leave more time for scrolling. */
const BUSY_BATCH_MS = 300
const BUSY_CHANGES = 15

export class LiveStream {
  private readonly abort = new AbortController()
  /** Whether this tab knows the revision at which the messages began. */
  private joined = false
  private batch: Change[] = []
  private flushing = false
  private busy = false

  constructor(
    watched: { user: string; project: string },
    private revision: number,
    private readonly hooks: Hooks,
  ) {
    const subscription = {
      ...watched,
      revision: () => this.revision,
      report: (report: Report) => this.receive(report),
    }
    whileVisible((signal) => {
      this.joined = false
      hooks.state({ state: 'connecting' })
      shareWatch(subscription, signal)
    }, this.abort.signal)
  }

  close(): void {
    this.abort.abort()
    this.hooks.state({ state: 'closed' })
  }

  private receive(report: Report): void {
    if (this.abort.signal.aborted) return
    if (report.type === 'signedOut') this.hooks.signedOut()
    else if (report.type === 'lost') this.hooks.state({ state: 'lost', since: report.since })
    else if (report.type === 'connected') {
      // Another tab's connection may have passed changes that this tab has not seen.
      if (report.from > this.revision) this.enqueue({ type: 'reset' })
      this.revision = report.from
      this.joined = true
      this.hooks.state({ state: 'live' })
    } else if (this.joined) {
      this.revision = revisionAfter(report.messages, this.revision)
      for (const change of report.messages.map(readChange)) if (change) this.enqueue(change)
    }
  }

  /** Batches changes that arrive close together into one render. */
  private enqueue(change: Change): void {
    this.batch.push(change)
    if (this.flushing) return
    this.flushing = true
    setTimeout(
      () => {
        this.flushing = false
        const batch = this.batch
        this.batch = []
        this.busy = batch.length >= BUSY_CHANGES
        if (!this.abort.signal.aborted) this.hooks.changes(batch)
      },
      this.busy ? BUSY_BATCH_MS : BATCH_MS,
    )
  }
}
