// Converts text to key presses for a guest's keyboard layout.
import { CODES, LAYOUTS, type Layout, type LayoutId } from './layouts'

/** One key press and release, with its modifiers. */
export interface Press {
  /** Used by VNC servers that do not support key codes. */
  keysym: number
  code: string
  shift?: boolean
  altgr?: boolean
}

const CONTROL: Record<string, Press> = {
  '\n': { keysym: 0xff0d, code: 'Enter' },
  '\t': { keysym: 0xff09, code: 'Tab' },
  ' ': { keysym: 0x20, code: 'Space' },
}
const SPACE = { keysym: 0x20, code: 'Space' }

/** Each dead key's combining mark and X11 keysym. */
const MARKS: Record<string, { mark: string; keysym: number }> = {
  '`': { mark: '\u0300', keysym: 0xfe50 },
  '´': { mark: '\u0301', keysym: 0xfe51 },
  '^': { mark: '\u0302', keysym: 0xfe52 },
  '¨': { mark: '\u0308', keysym: 0xfe57 },
}

/** Returns the key presses and the characters that the layout cannot type. */
export function pressesOf(text: string, id: LayoutId): { presses: Press[]; missing: string[] } {
  const keys = keysOf(LAYOUTS[id])
  const presses: Press[] = []
  const missing = new Set<string>()
  for (const char of text.replace(/\r\n?/g, '\n').normalize('NFC')) {
    const found = keys.get(char) ?? composed(char, keys)
    if (found) presses.push(...found)
    else missing.add(char)
  }
  return { presses, missing: [...missing] }
}

function keysOf(layout: Layout): Map<string, Press[]> {
  const keys = new Map<string, Press[]>(
    Object.entries(CONTROL).map(([char, press]) => [char, [press]]),
  )
  const levels = [
    [layout.plain, {}],
    [layout.shift, { shift: true }],
    [layout.altgr, { altgr: true }],
    [layout.both, { shift: true, altgr: true }],
  ] as const
  for (const [rows, held] of levels) {
    for (const [row, text] of (rows ?? []).entries()) {
      for (const [column, char] of Array.from(text).entries()) {
        const code = CODES[row]?.[column]
        if (char === ' ' || !code || keys.has(char)) continue
        const dead = layout.dead?.includes(char) ? MARKS[char] : undefined
        const press = { keysym: dead?.keysym ?? keysym(char), code, ...held }
        keys.set(char, dead ? [press, SPACE] : [press])
        if (dead) keys.set(dead.mark, [press])
      }
    }
  }
  return keys
}

/** Composes `é` from the keys for `´` and `e`. */
function composed(char: string, keys: Map<string, Press[]>): Press[] | undefined {
  const [letter = '', mark = '', ...rest] = char.normalize('NFD')
  const dead = keys.get(mark)
  const base = keys.get(letter)
  return dead && base && rest.length === 0 ? [...dead, ...base] : undefined
}

/** The X11 keysym: the code point for Latin-1, otherwise the code point with the Unicode flag. */
function keysym(char: string): number {
  const point = char.codePointAt(0) ?? 0
  return point < 0x100 ? point : 0x0100_0000 | point
}
