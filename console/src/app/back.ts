// Maps a detail page to the list that Esc returns to.

const OBJECT_PAGES = [/^(\/p\/[^/]+\/vms)\/[^/]+/, /^(\/nodes)\/[^/]+/]

/** The parent list of a detail page, or `undefined` for any other page. */
export function listOf(path: string): string | undefined {
  return OBJECT_PAGES.map((page) => page.exec(path)?.[1]).find((list) => list !== undefined)
}
