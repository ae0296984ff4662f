// Parses sizes and durations as the server and the CLI do. Both are tested against `crates/model/src/units/cases.json`.

export type Measure = 'memory' | 'storage' | 'bandwidth' | 'duration'

const KIB = 1024
const MIB = KIB * KIB
const DAY = 86_400_000

const DURATION_UNITS: [RegExp, number][] = [
  [/^(ms|msec|milliseconds?)$/i, 1],
  [/^(s|secs?|seconds?)$/i, 1000],
  [/^(m|mins?|minutes?)$/i, 60_000],
  [/^(h|hrs?|hours?)$/i, 3_600_000],
  [/^(d|days?)$/i, DAY],
  [/^(w|wk|weeks?)$/i, 7 * DAY],
  [/^(y|yr|years?)$/i, 365 * DAY],
]

/** Returns bytes or seconds, or an error message. */
export function readQuantity(text: string, measure: Measure): number | string {
  return measure === 'duration' ? readSeconds(text.trim()) : readSize(text.trim(), measure)
}

/** Returns `undefined` for invalid input. */
export function parseQuantity(text: string, measure: Measure): number | undefined {
  const value = readQuantity(text, measure)
  return typeof value === 'number' ? value : undefined
}

function readSize(text: string, measure: Measure): number | string {
  const invalid = (hint = 'write a number with a unit, such as 512MiB or 20GiB') =>
    `“${text}” is not a size; ${hint}`
  const perSecond = measure === 'bandwidth' && text.endsWith('/s')
  if (perSecond && text.endsWith('b/s')) return invalid('write bytes, not bits, such as 100MiB/s')
  if (text.includes(','))
    return invalid('write a decimal point and no thousands separator, such as 1.5GiB')
  if (/^[+-]/.test(text)) return invalid('write the total size, without a sign')
  const match = /^([\d.]+)\s*(?:(b|bytes?)|([kmgtp])(ib|i|b)?)?\s*$/i.exec(
    perSecond ? text.slice(0, -2) : text,
  )
  if (!match) return invalid()
  const [, number = '', byteUnit, prefix, suffix] = match
  if (!prefix && number.includes('.')) return invalid()
  const power = prefix ? 'kmgtp'.indexOf(prefix.toLowerCase()) + 1 : 0
  const count = scale(number, (suffix?.toLowerCase() === 'b' ? 1000 : KIB) ** power)
  if (count === undefined) return invalid()
  const meant = prefix || byteUnit ? undefined : likelyUnit(count, measure)
  return meant ? `${count} has no unit; did you mean ${count}${meant}?` : count
}

/** The unit that was left out of an implausibly small number of bytes. */
function likelyUnit(count: number, measure: Measure): string | undefined {
  if (count === 0) return undefined
  if (measure === 'bandwidth') return count < 16 * KIB ? 'MiB' : undefined
  if (count < (measure === 'memory' ? 256 : 4096)) return 'GiB'
  return count < MIB ? 'MiB' : undefined
}

function readSeconds(text: string): number | string {
  const invalid = (hint = 'write a number with a unit, such as 60s, 5m, 1h30m or 7d') =>
    `“${text}” is not a duration; ${hint}`
  if (/^\d+$/.test(text)) return scale(text, 1) ?? invalid()
  if (!/^([\d.]+\s*[a-z]+\s*)+$/i.test(text)) return invalid()
  let total = 0
  for (const [, number = '', unit = ''] of text.matchAll(/([\d.]+)\s*([a-z]+)/gi)) {
    if (unit === 'M' || /^mo/i.test(unit)) return invalid('write m for minutes, and a month as 30d')
    const factor = DURATION_UNITS.find(([names]) => names.test(unit))?.[1]
    const millis = factor === undefined ? undefined : scale(number, factor)
    if (millis === undefined) return invalid()
    total += millis
  }
  return total % 1000 === 0 ? total / 1000 : `“${text}” is not a whole number of seconds`
}

/** Multiplies a decimal number by `factor`, exactly, and rounds down. */
function scale(number: string, factor: number): number | undefined {
  const [whole = '', fraction = '', extra] = number.split('.')
  if (extra !== undefined || whole + fraction === '') return undefined
  const product = Number(
    (BigInt(whole + fraction) * BigInt(factor)) / 10n ** BigInt(fraction.length),
  )
  return Number.isSafeInteger(product) ? product : undefined
}
