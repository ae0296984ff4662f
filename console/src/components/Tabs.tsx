// Tabs that are links: every tab has its URL.
import { Link } from '@tanstack/react-router'
import { useEffect, useRef } from 'react'
import { useCurrentPage } from '../app/useNavigation'

interface Props {
  label: string
  base: string
  tabs: [id: string, title: string][]
  current: string
}

/** The tabs of one object. The first tab is at `base`, the others at `base/id`. */
export function Tabs({ label, base, tabs, current }: Props) {
  const links = tabs.map(([id, title], index) => ({
    to: index === 0 ? base : `${base}/${id}`,
    label: title,
    current: id === current,
  }))
  return <TabBar label={label} links={links} />
}

/** The pages that share the current sidebar entry, if there are several. */
export function SectionTabs() {
  const { entry, page } = useCurrentPage()
  if (!entry || entry.pages.length < 2) return null
  return (
    <TabBar
      label={entry.label}
      links={entry.pages.map(({ to, label }) => ({ to, label, current: to === page?.to }))}
    />
  )
}

function TabBar({
  label,
  links,
}: {
  label: string
  links: { to: string; label: string; current: boolean }[]
}) {
  const nav = useRef<HTMLElement>(null)
  const selected = links.find((link) => link.current)?.to
  // On a narrow screen the tabs scroll sideways; keep the current one visible.
  useEffect(() => {
    nav.current
      ?.querySelector('[aria-current=page]')
      ?.scrollIntoView({ block: 'nearest', inline: 'center' })
  }, [selected])
  return (
    <nav
      ref={nav}
      aria-label={label}
      className="mb-4 flex shrink-0 gap-1 overflow-x-auto border-b border-line"
    >
      {links.map(({ to, label, current }) => (
        <Link
          key={to}
          to={to}
          activeOptions={{ exact: true, includeSearch: false }}
          aria-current={current ? 'page' : undefined}
          className={`-mb-px border-b-2 px-3 py-1.5 whitespace-nowrap hover:text-ink ${current ? 'border-accent font-medium' : 'border-transparent text-dim'}`}
        >
          {label}
        </Link>
      ))}
    </nav>
  )
}
