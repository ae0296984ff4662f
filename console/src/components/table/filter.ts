// Filters objects by text and labels.
import type { AnyObject } from '../../api/types'

/** Every word must be found in the name, a label, or the texts that the page adds (state, node, image…). */
export function matches(
  object: AnyObject,
  text: string,
  labels: readonly string[],
  more: readonly string[],
): boolean {
  const objectLabels = object.meta.labels ?? {}
  if (!labels.every((label) => hasLabel(objectLabels, label))) return false
  const words = text.toLowerCase().split(/\s+/).filter(Boolean)
  if (words.length === 0) return true
  const labelTexts = Object.entries(objectLabels).map(([key, value]) => `${key}=${value}`)
  const haystack = [object.meta.name, ...labelTexts, ...more].join('\n').toLowerCase()
  return words.every((word) => haystack.includes(word))
}

/** `key=value`, or `key` for any value. */
function hasLabel(labels: Record<string, string>, label: string): boolean {
  const cut = label.indexOf('=')
  if (cut < 0) return label in labels
  return labels[label.slice(0, cut)] === label.slice(cut + 1)
}

/** The labels for people to read. The server's references by UID are left out. */
export function shownLabels(labels: Record<string, string> = {}): [string, string][] {
  return Object.entries(labels).filter(([key]) => !/^novacron\/.*-uid$/.test(key))
}

/** An update replaces few objects of a list, and a changed one is a new object. */
const knownLabelTexts = new WeakMap<AnyObject, string[]>()

function labelTexts(object: AnyObject): string[] {
  let texts = knownLabelTexts.get(object)
  if (!texts) {
    texts = shownLabels(object.meta.labels).map((label) => label.join('='))
    knownLabelTexts.set(object, texts)
  }
  return texts
}

/** All labels in use, the most frequent first. */
export function labelsInUse(objects: readonly AnyObject[]): string[] {
  const counts = new Map<string, number>()
  for (const object of objects)
    for (const label of labelTexts(object)) counts.set(label, (counts.get(label) ?? 0) + 1)
  return [...counts].sort((a, b) => b[1] - a[1] || (a[0] < b[0] ? -1 : 1)).map(([label]) => label)
}
