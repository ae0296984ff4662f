// Sends key presses slowly enough for the guest to read them.
import type RFB from '@novnc/novnc'
import type { Press } from './presses'

/** QEMU's keyboard buffers 16 scan codes and drops the rest. */
const PAUSE_MS = 20
const SHIFT = { keysym: 0xffe1, code: 'ShiftLeft' }
const ALTGR = { keysym: 0xfe03, code: 'AltRight' }

export async function typePresses(
  rfb: RFB,
  presses: readonly Press[],
  notify: (done: number) => void,
  signal: AbortSignal,
): Promise<void> {
  for (const [at, press] of presses.entries()) {
    if (signal.aborted) return
    const held = [press.shift ? SHIFT : undefined, press.altgr ? ALTGR : undefined].filter(
      (key) => key !== undefined,
    )
    for (const key of held) rfb.sendKey(key.keysym, key.code, true)
    rfb.sendKey(press.keysym, press.code)
    for (const key of held.reverse()) rfb.sendKey(key.keysym, key.code, false)
    notify(at + 1)
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS))
  }
}
