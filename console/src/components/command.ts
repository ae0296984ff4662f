// Formats the CLI commands shown on pages.

/** The CLI's default project. */
const ASSUMED = 'default'

/** Adds `--project` to every `novacron` invocation in the line. */
export function inProject(line: string, project: string): string {
  return project === ASSUMED ? line : line.replace(/(^|&& )novacron /g, `$1novacron --project ${project} `)
}

/** Quotes a word for a POSIX shell, if it needs that. */
export function shellQuote(word: string): string {
  return /^[\w=:,./@+-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`
}
