// Turns the spec that a form describes into a merge patch (RFC 7396), so that one function serves its create and edit dialogs.

type WithNulls<T> = T extends undefined
  ? null
  : T extends readonly unknown[]
    ? T
    : T extends object
      ? { [Field in keyof T]: WithNulls<T[Field]> }
      : T

/** Replaces `undefined` with `null`, which resets the field. Lists are left as they are, because a patch replaces them whole. */
export function resetUndefined<T>(value: T): WithNulls<T> {
  const isRecord = typeof value === 'object' && value !== null && !Array.isArray(value)
  if (!isRecord) return (value ?? null) as WithNulls<T>
  return Object.fromEntries(
    Object.entries(value).map(([field, item]) => [field, resetUndefined<unknown>(item)]),
  ) as WithNulls<T>
}

/** The patch that replaces the map `old` with `next`. */
export function replaceEntries(
  old: Record<string, string> | undefined,
  next: Record<string, string> | undefined,
): Record<string, string | null> {
  return { ...Object.fromEntries(Object.keys(old ?? {}).map((key) => [key, null])), ...next }
}
