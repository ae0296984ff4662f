// Keeps long requests out of hidden tabs, where they would use up the browser's connections to the server.

/** Calls `start` whenever the tab becomes visible. The signal that it receives aborts when the tab is hidden, or with `until`. */
export function whileVisible(start: (signal: AbortSignal) => void, until: AbortSignal): void {
  let visible: AbortController | undefined
  const update = () => {
    if (document.hidden) {
      visible?.abort()
      visible = undefined
    } else if (!visible) {
      visible = new AbortController()
      start(AbortSignal.any([visible.signal, until]))
    }
  }
  document.addEventListener('visibilitychange', update, { signal: until })
  update()
}
