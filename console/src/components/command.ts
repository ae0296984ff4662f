// Formats the CLI commands shown on pages.
import { splitList } from './form/parse'

/** The CLI's default project. */
const ASSUMED = 'default'

/** Adds `--project` to every `novacron` invocation in the line. */
export function inProject(line: string, project: string): string {
  return project === ASSUMED
    ? line
    : line.replace(/(^|&& )novacron /g, `$1novacron --project ${project} `)
}

/** Quotes a word for a POSIX shell, if it needs that. */
export function shellQuote(word: string): string {
  return /^[\w=:,./@+-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
}

/** A CLI line. An option is left out if its value is empty or `false`, and is a switch if it is `true`. */
export function commandLine(words: string[], options: [string, string | boolean][]): string {
  const flags = options.flatMap(([name, value]) =>
    value === true ? [`--${name}`] : value ? [`--${name}`, value] : [],
  )
  return ['novacron', ...words, ...flags].filter(Boolean).map(shellQuote).join(' ')
}

/** One option for each item of a list field. */
export const repeated = (name: string, text: string): [string, string][] =>
  splitList(text.replace(/\s*=\s*/g, '=')).map((item) => [name, item])
