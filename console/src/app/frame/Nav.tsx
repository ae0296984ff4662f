// The sidebar, and the bottom bar that replaces it on a phone.
import { Link } from '@tanstack/react-router'
import { BookOpen, Ellipsis } from 'lucide-react'
import { useState } from 'react'
import { Dialog } from '../../components/Dialog'
import { entriesOf } from '../navigation'
import { useCurrentPage, useNavigation } from '../useNavigation'
import { ManualLink } from './ManualLink'

/** The router would otherwise mark every link whose URL is a prefix of the current one. */
const EXACT = { exact: true, includeSearch: false }

function NavGroups({ onNavigate }: { onNavigate?: () => void }) {
  const current = useCurrentPage().entry?.label
  return useNavigation().map((group) => (
    <div key={group.label ?? ''} role="group" aria-label={group.label}>
      {group.label && (
        <p className="mt-1.5 mb-0.5 px-2.5 text-xs font-medium text-dim" aria-hidden="true">
          {group.label}
        </p>
      )}
      {group.entries.map((entry) => (
        <Link
          key={entry.label}
          to={entry.to}
          onClick={onNavigate}
          activeOptions={EXACT}
          aria-current={entry.label === current ? 'page' : undefined}
          className={`flex h-8 items-center gap-2.5 rounded-md px-2.5 whitespace-nowrap md:h-6.25 ${entry.label === current ? 'bg-accent-soft font-medium text-accent' : 'hover:bg-hover'}`}
        >
          <entry.icon
            size={16}
            className={`shrink-0 ${entry.label === current ? '' : 'text-dim'}`}
            aria-hidden="true"
          />
          {entry.label}
        </Link>
      ))}
    </div>
  ))
}

export function SideNav() {
  return (
    <nav
      aria-label="Main"
      className="hidden w-52 shrink-0 overflow-y-auto border-r border-line bg-panel p-2 md:block"
    >
      <NavGroups />
    </nav>
  )
}

const BOTTOM_BAR = ['Overview', 'VMs', 'Activity']

export function BottomBar() {
  const [more, setMore] = useState(false)
  const current = useCurrentPage().entry?.label
  const entries = entriesOf(useNavigation()).filter((entry) => BOTTOM_BAR.includes(entry.label))
  const item = 'flex h-14 flex-1 flex-col items-center justify-center gap-0.5 text-xs'
  return (
    <nav
      aria-label="Main"
      className="flex border-t border-line bg-panel pb-[env(safe-area-inset-bottom)] md:hidden"
    >
      {entries.map((entry) => (
        <Link
          key={entry.label}
          to={entry.to}
          activeOptions={EXACT}
          aria-current={entry.label === current ? 'page' : undefined}
          className={`${item} ${entry.label === current ? 'font-medium text-accent' : 'text-dim'}`}
        >
          <entry.icon size={20} aria-hidden="true" />
          {entry.label}
        </Link>
      ))}
      <button
        type="button"
        className={`${item} text-dim`}
        aria-haspopup="dialog"
        onClick={() => setMore(true)}
      >
        <Ellipsis size={20} aria-hidden="true" />
        More
      </button>
      {more && (
        <Dialog title="More" onClose={() => setMore(false)}>
          <NavGroups onNavigate={() => setMore(false)} />
          <ManualLink className="mt-1.5 flex h-8 items-center gap-2.5 rounded-md px-2.5 hover:bg-hover">
            <BookOpen size={16} className="text-dim" aria-hidden="true" />
            Manual
          </ManualLink>
        </Dialog>
      )}
    </nav>
  )
}
