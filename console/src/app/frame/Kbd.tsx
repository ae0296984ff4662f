// Renders a keyboard shortcut; `g v` is a sequence of two keys.
export function Kbd({ keys }: { keys: string }) {
  return keys
    .split(' ')
    .filter(Boolean)
    .map((item) => (
      <kbd
        key={item}
        className="mr-1 rounded border border-line-strong px-1.5 py-0.5 font-mono text-xs"
      >
        {item}
      </kbd>
    ))
}
