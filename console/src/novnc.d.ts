// Types for the part of noVNC that the console uses; the package has none.
declare module '@novnc/novnc' {
  export default class RFB extends EventTarget {
    constructor(
      target: HTMLElement,
      urlOrChannel: string | WebSocket,
      options?: { shared?: boolean },
    )
    scaleViewport: boolean
    clipViewport: boolean
    dragViewport: boolean
    resizeSession: boolean
    viewOnly: boolean
    background: string
    sendCtrlAltDel(): void
    /** Sends a press and a release if `down` is omitted. */
    sendKey(keysym: number, code: string, down?: boolean): void
    focus(): void
    disconnect(): void
  }
}
