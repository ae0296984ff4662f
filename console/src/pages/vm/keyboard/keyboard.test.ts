import type RFB from '@novnc/novnc'
import { expect, test } from 'vitest'
import { CODES, LAYOUTS, type Layout, type LayoutId } from './layouts'
import { pressesOf } from './presses'
import { typePresses } from './typeText'

const IDS = Object.keys(LAYOUTS) as LayoutId[]
const keyNames = (text: string, id: LayoutId) =>
  pressesOf(text, id).presses.map(({ code, shift, altgr }) =>
    [shift && 'Shift', altgr && 'AltGr', code].filter(Boolean).join('+'),
  )

test('every layout row matches its row of physical keys', () => {
  for (const id of IDS) {
    const { plain, shift, altgr, both }: Layout = LAYOUTS[id]
    for (const rows of [plain, shift, altgr, both])
      rows?.forEach((row, index) =>
        expect(Array.from(row).length, `${id}: ${row}`).toBeLessThanOrEqual(
          CODES[index]?.length ?? 0,
        ),
      )
    for (const rows of [plain, shift])
      rows.forEach((row, index) =>
        expect(Array.from(row).length, `${id}: ${row}`).toBe(CODES[index]?.length),
      )
  }
})

test('whatever a command line needs can be typed on every layout', () => {
  const ascii = Array.from({ length: 95 }, (_, n) => String.fromCharCode(32 + n)).join('')
  for (const id of IDS) expect(pressesOf(`${ascii}\n\t`, id).missing, id).toEqual([])
})

test('the same text is other keys on another layout', () => {
  expect(keyNames('z/@', 'us')).toEqual(['KeyZ', 'Slash', 'Shift+Digit2'])
  expect(keyNames('z/@', 'de')).toEqual(['KeyY', 'Shift+Digit7', 'AltGr+KeyQ'])
  expect(keyNames('a1m', 'fr')).toEqual(['KeyQ', 'Shift+Digit1', 'Semicolon'])
  expect(keyNames('#"\\', 'gb')).toEqual(['Backslash', 'Shift+Digit2', 'IntlBackslash'])
  expect(keyNames('{ñ', 'es')).toEqual(['AltGr+Quote', 'Semicolon'])
  expect(keyNames('{@', 'it')).toEqual(['Shift+AltGr+BracketLeft', 'AltGr+Semicolon'])
})

test('a dead key is followed by a space or by its base letter', () => {
  expect(keyNames('^', 'de')).toEqual(['Backquote', 'Space'])
  expect(keyNames('é', 'de')).toEqual(['Equal', 'KeyE'])
  expect(keyNames('é', 'fr')).toEqual(['Digit2'])
  expect(keyNames('ê', 'fr')).toEqual(['BracketLeft', 'KeyE'])
  expect(keyNames('É', 'es')).toEqual(['Quote', 'Shift+KeyE'])
})

test('any line ending becomes Enter, and untypable characters are reported', () => {
  expect(keyNames('a\r\nb', 'us')).toEqual(['KeyA', 'Enter', 'KeyB'])
  expect(pressesOf('naïve €', 'us').missing).toEqual(['ï', '€'])
  expect(pressesOf('€', 'de').presses[0]?.keysym).toBe(0x010020ac)
})

test('modifiers surround the key press, and typing stops on abort', async () => {
  const sent: string[] = []
  const rfb = {
    sendKey: (_: number, code: string, down?: boolean) =>
      sent.push(`${code}${down === undefined ? '' : down ? ' down' : ' up'}`),
  } as unknown as RFB
  const abort = new AbortController()
  const stop = (done: number) => done === 1 && abort.abort()
  await typePresses(rfb, pressesOf('{x', 'it').presses, stop, abort.signal)
  expect(sent).toEqual([
    'ShiftLeft down',
    'AltRight down',
    'BracketLeft',
    'AltRight up',
    'ShiftLeft up',
  ])
})
