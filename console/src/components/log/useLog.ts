// Fetches a log and optionally follows it.
import { useEffect, useState } from 'react'
import { logPath } from '../../api/actions'
import { asProblem, send, type Problem } from '../../api/client'
import { whileVisible } from '../../api/visibility'
import { appendLog, NO_LOG, type LogText } from './logText'

const TAIL_BYTES = 262_144
const RETRY_MS = 3000

export interface LogState {
  log: LogText
  loading: boolean
  problem?: Problem
}

/** `object`: its path in the API. `source`: which of its logs, if it has several. */
export function useLog(object: string, source: string | undefined, follow: boolean): LogState {
  const [state, setState] = useState<LogState>({ log: NO_LOG, loading: true })
  useEffect(() => {
    const abort = new AbortController()
    setState({ log: NO_LOG, loading: true })
    const read = async (signal: AbortSignal) => {
      const readLater = () => setTimeout(() => void read(signal), RETRY_MS)
      let log = NO_LOG
      try {
        const path = logPath(object, source, TAIL_BYTES, follow)
        const response = await send('GET', path, {
          signal,
          headers: { accept: 'text/plain' },
        })
        for await (const text of textOf(response)) {
          log = appendLog(log, text)
          setState({ log, loading: false })
        }
        setState({ log, loading: false })
        if (follow) readLater()
      } catch (error) {
        if (signal.aborted) return
        const problem = asProblem(error)
        // Keep showing the lines already read.
        setState((before) => ({ ...before, loading: false, problem }))
        if (follow && isUnreachable(problem)) readLater()
      }
    }
    whileVisible((signal) => void read(signal), abort.signal)
    return () => abort.abort()
  }, [object, source, follow])
  return state
}

/** Whether the error is temporary: the server or node is unreachable. */
function isUnreachable({ status }: Problem): boolean {
  return status === 0 || status === 503
}

async function* textOf(response: Response): AsyncGenerator<string> {
  if (!response.body) return
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  for (;;) {
    const { value, done } = await reader.read()
    if (done) return
    yield value
  }
}
