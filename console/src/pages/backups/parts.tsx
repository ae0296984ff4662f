// Small components that the backup pages share.
import { Link } from '@tanstack/react-router'
import { useState, type ChangeEvent, type ReactNode } from 'react'
import type { Problem } from '../../api/client'
import { useList } from '../../api/queries'
import { Dash } from '../../components/cells'
import { errorAt } from '../../components/FormDialog'
import { dateTime, span } from '../../components/format'
import { useNow } from '../../components/hooks'
import { notify, notifyError } from '../../components/notices'
import { sentence } from '../../components/Problem'

interface Binding {
  value: string
  error: string | undefined
  onChange: (event: ChangeEvent<HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement>) => void
}

type TextKey<T> = { [K in keyof T]: string extends T[K] ? K : never }[keyof T]

export interface Form<T> {
  values: T
  set: (change: Partial<T>) => void
  /** The props of a text or select field, with the server's error about the API `fields`. */
  bind: (key: TextKey<T>, problem?: Problem, ...fields: string[]) => Binding
}

export function useForm<T extends object>(initial: T): Form<T> {
  const [values, setValues] = useState(initial)
  return {
    values,
    set: (change) => setValues((before) => ({ ...before, ...change })),
    bind: (key, problem, ...fields) => ({
      value: values[key] as string,
      error: errorAt(problem, ...fields),
      onChange: ({ target: { value } }) => setValues((before) => ({ ...before, [key]: value })),
    }),
  }
}

export function Check({ label, checked, onChange }: { label: string; checked: boolean; onChange: (checked: boolean) => void }) {
  return (
    <label className="flex items-center gap-2">
      <input type="checkbox" className="size-4 shrink-0 accent-accent" checked={checked} onChange={(event) => onChange(event.target.checked)} />
      {label}
    </label>
  )
}

export function NoLabels(props: { checked: boolean; onChange: (checked: boolean) => void }) {
  return <Check label="Without labels, so that the original's load balancers and policies do not select it" {...props} />
}

export function SkipDamaged(props: { checked: boolean; onChange: (checked: boolean) => void }) {
  return <Check label="Write zeros in place of damaged data" {...props} />
}

/** The options of a select field, with an entry for the empty value if `none` names one. */
export function choices(names: string[], none?: string): { value: string; label: string }[] {
  return [...(none === undefined ? [] : [{ value: '', label: none }]), ...names.map((name) => ({ value: name, label: name }))]
}

export function useNames(kind: 'repository' | 'pool' | 'network' | 'vm', project = ''): string[] {
  return (useList(kind, project).data?.items ?? []).map((item) => item.meta.name).sort()
}

/** A button that opens a dialog. */
export function DialogButton({ label, className = 'btn', disabled, children }: {
  label: string; className?: string; disabled?: boolean; children: (close: () => void) => ReactNode
}) {
  const [open, setOpen] = useState(false)
  return (
    <>
      <button type="button" className={className} disabled={disabled} onClick={() => setOpen(true)}>
        {label}
      </button>
      {open && children(() => setOpen(false))}
    </>
  )
}

/** Reports whether a request without a form was accepted. `what` is a noun phrase: "the prune of vault". */
export function announce(what: string, request: Promise<unknown>): void {
  request.then(() => notify({ tone: 'ok', title: `Started ${what}` }), (error: unknown) => notifyError(`Cannot start ${what}`, error))
}

export function PageLink({ to, children }: { to: string; children: ReactNode }) {
  return <Link to={to} className="link">{children}</Link>
}

export function Ago({ time }: { time?: string | null }) {
  const now = useNow()
  return time ? <span title={dateTime(time)}>{span(now - Date.parse(time))} ago</span> : <Dash />
}

export function Reason({ text, failed }: { text?: string | null; failed: boolean }) {
  if (!text) return null
  return <p className={`mb-3 rounded-md px-3 py-2 wrap-anywhere ${failed ? 'bg-bad-soft text-bad' : 'bg-warn-soft text-warn'}`}>{sentence(text)}</p>
}

/** A small table. Long text belongs in its last column. */
export function Rows({ label, titles, rows }: { label: string; titles: string[]; rows: [key: string, cells: ReactNode[]][] }) {
  return (
    <table className="w-full text-left max-md:text-xs [&_tr>*]:py-2 [&_tr>*]:pr-3" aria-label={label}>
      <thead className="text-dim">
        <tr className="*:font-medium">{titles.map((title) => <th key={title}>{title}</th>)}</tr>
      </thead>
      <tbody className="*:border-t *:border-line">
        {rows.map(([key, cells]) => (
          <tr key={key} data-name={key}>{cells.map((cell, index) => <td key={titles[index]} className="last:wrap-anywhere md:not-last:whitespace-nowrap">{cell}</td>)}</tr>
        ))}
      </tbody>
    </table>
  )
}
