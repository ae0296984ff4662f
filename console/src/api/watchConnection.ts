// One connection to the watch stream of a project. It reconnects and resumes from the last revision that it received.
import { fetchAuthenticated } from './client'
import { ALL_KINDS, plural } from './kinds'
import { SseParser, type SseMessage } from './sse'

export type Report =
  /** Every change after the revision `from` follows. */
  | { type: 'connected'; from: number }
  | { type: 'messages'; messages: SseMessage[] }
  | { type: 'lost'; since: Date }
  | { type: 'signedOut' }

const SILENCE_MS = 60_000 // the server sends a comment at least every 15 s
/** Lets the messages of a busy stream collect, unless a read has returned a backlog. */
const READ_PAUSE_MS = 50
const BACKLOG_BYTES = 32 << 10
const KINDS = [...ALL_KINDS.map(plural), 'events'].join(',')

/** The revision from which a stream resumes after `messages`. */
export function revisionAfter(messages: SseMessage[], before: number): number {
  return Number(messages.findLast((message) => message.id)?.id ?? before)
}

export class WatchConnection {
  private failures = 0
  private connected = false
  private lostSince: Date | undefined

  constructor(
    private readonly project: string,
    private revision: number,
    private readonly signal: AbortSignal,
    private readonly report: (report: Report) => void,
  ) {}

  /** The current state, for a tab that joins. `undefined` until the first attempt has a result. */
  get state(): Report | undefined {
    if (this.connected) return { type: 'connected', from: this.revision }
    return this.lostSince && { type: 'lost', since: this.lostSince }
  }

  /** Returns when the signal aborts. */
  async run(): Promise<void> {
    for (;;) {
      await this.connect().catch(() => undefined)
      if (this.signal.aborted) return
      this.connected = false
      this.lostSince ??= new Date()
      this.report({ type: 'lost', since: this.lostSince })
      await pause(Math.min(500 * 2 ** this.failures, 5000), this.signal)
      this.failures += 1
    }
  }

  /** Returns or throws when the connection has ended. */
  private async connect(): Promise<void> {
    const from = String(this.revision)
    const query = new URLSearchParams({ project: this.project, kinds: KINDS, from })
    const silence = new AbortController()
    const response = await fetchAuthenticated(`/v1/watch?${query}`, {
      signal: AbortSignal.any([this.signal, silence.signal]),
      headers: { accept: 'text/event-stream', 'last-event-id': from },
    })
    if (response.status === 401) {
      this.report({ type: 'signedOut' })
      return
    }
    if (!response.ok || !response.body) throw new Error(`watch: ${response.status}`)
    this.failures = 0
    this.connected = true
    this.lostSince = undefined
    this.report({ type: 'connected', from: this.revision })
    await this.read(response.body, silence)
  }

  private async read(body: ReadableStream<Uint8Array>, silence: AbortController): Promise<void> {
    const parser = new SseParser()
    const decoder = new TextDecoder()
    const reader = body.getReader()
    for (;;) {
      const timer = setTimeout(() => silence.abort(), SILENCE_MS)
      const { value, done } = await reader.read().finally(() => clearTimeout(timer))
      if (done) return
      const messages = parser.push(decoder.decode(value, { stream: true }))
      this.revision = revisionAfter(messages, this.revision)
      if (messages.length > 0) this.report({ type: 'messages', messages })
      if (value.length < BACKLOG_BYTES) await pause(READ_PAUSE_MS, this.signal)
    }
  }
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimeout(end, ms)
    signal.addEventListener('abort', end)
  })
}
