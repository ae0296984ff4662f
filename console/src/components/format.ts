// Formats and parses numbers, sizes and times.

const UNITS: [string, number][] = [
  ['TiB', 2 ** 40],
  ['GiB', 2 ** 30],
  ['MiB', 2 ** 20],
  ['KiB', 2 ** 10],
]

/** One decimal at most: `1.5 GiB`. */
export function bytes(count: number): string {
  const unit = UNITS.find(([, factor]) => count >= factor)
  if (!unit) return `${count} B`
  const tenths = Math.round((count * 10) / unit[1])
  return `${tenths % 10 === 0 ? tenths / 10 : (tenths / 10).toFixed(1)} ${unit[0]}`
}

/** The exact size in CLI syntax: `4GiB`. */
export function bytesFlag(count: number): string {
  const unit = UNITS.find(([, factor]) => count >= factor && count % factor === 0)
  return unit ? `${count / unit[1]}${unit[0]}` : String(count)
}

export function cpus(milli: number): string {
  return String(Math.round(milli / 100) / 10)
}

/** Millicores as a percentage of `cpus`: `7.5 %`, `63 %`. */
export function share(milli: number, cpus: number): string {
  const percent = milli / 10 / cpus
  return `${percent < 9.95 ? Math.round(percent * 10) / 10 : Math.round(percent)} %`
}

/** Both in the unit of the whole: `0.4 / 2 GiB`. */
export function usedOf(used: number, whole: number): string {
  const unit = UNITS.find(([, factor]) => whole >= factor)
  if (!unit) return `${used} / ${whole} B`
  return `${Math.round((used * 10) / unit[1]) / 10} / ${bytes(whole)}`
}

/** A span of time with its two largest units: `3 d 4 h`, `12 s`. */
export function span(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000))
  const parts: [number, string][] = [
    [Math.floor(seconds / 86400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'min'],
    [seconds % 60, 's'],
  ]
  const first = parts.findIndex(([count]) => count > 0)
  if (first < 0) return '< 1 s'
  const shown = parts.slice(first, first + (first >= 2 ? 1 : 2)).filter(([count]) => count > 0)
  return shown.map(([count, unit]) => `${count} ${unit}`).join(' ')
}

/** Age in one unit: `4 d`, `just now`. */
export function age(from: string, now: number): string {
  const seconds = Math.floor((now - Date.parse(from)) / 1000)
  if (seconds < 10) return 'just now'
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h`
  return `${Math.floor(seconds / 86400)} d`
}

export function clock(time: string | Date): string {
  return new Date(time).toLocaleTimeString([], {
    hour: '2-digit',
    minute: '2-digit',
    hourCycle: 'h23',
  })
}

export function dateTime(time: string | Date): string {
  const date = new Date(time)
  const two = (count: number) => String(count).padStart(2, '0')
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`
  return `${day} ${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`
}

export function percent(part: number, whole: number): number {
  return whole > 0 ? Math.min(100, Math.round((part / whole) * 100)) : 0
}

export function count(n: number, singular: string, plural = `${singular}s`): string {
  return `${n} ${n === 1 ? singular : plural}`
}

/** `on_failure` as a word: `on failure`. */
export function words(text: string): string {
  return text.replaceAll('_', ' ')
}

/** A duration in the largest unit that divides it: `90m`. */
export function interval(seconds: number | null | undefined): string {
  if (!seconds) return ''
  const units: [number, string][] = [
    [86_400, 'd'],
    [3600, 'h'],
    [60, 'm'],
  ]
  const [factor, unit] = units.find(([size]) => seconds % size === 0) ?? [1, 's']
  return `${seconds / factor}${unit}`
}

/** As `interval`, for a field in which zero differs from no value. */
export const durationFlag = (seconds: number | undefined): string =>
  seconds === 0 ? '0s' : interval(seconds)
