// The top bar: project switch, search, Launch, running tasks, manual, theme, user.
import { useQuery } from '@tanstack/react-query'
import { Link, useNavigate } from '@tanstack/react-router'
import {
  BookOpen,
  CircleHelp,
  LoaderCircle,
  LogOut,
  Moon,
  Plus,
  Search,
  Sun,
  SunMoon,
  UserRound,
} from 'lucide-react'
import { withBase } from '../../api/base'
import { sessionQuery, useClusterName, useList } from '../../api/queries'
import { Button, ButtonLink } from '../../components/Button'
import { Menu } from '../../components/Menu'
import { setTheme, useTheme, type Theme } from '../theme'
import { ManualLink } from './ManualLink'
import { ProjectSwitch } from './ProjectSwitch'
import { useSignOut } from './useSignOut'

interface Props {
  project: string
  onSearch: () => void
  onHelp: () => void
  onTasks: () => void
}

export function TopBar({ project, onSearch, onHelp, onTasks }: Props) {
  const cluster = useClusterName()
  return (
    <header className="flex h-12 shrink-0 items-center gap-2 border-b border-line bg-panel px-3">
      <Link
        to="/p/$project"
        params={{ project }}
        className="flex min-w-6 items-center gap-2 pr-1 font-semibold"
        aria-label={`${cluster}, overview`}
      >
        <img src={withBase('/favicon.svg')} alt="" width={22} height={22} />
        <span className="hidden max-w-56 truncate sm:inline">{cluster}</span>
      </Link>
      <ProjectSwitch project={project} />
      <Button
        onClick={onSearch}
        aria-label="Search"
        aria-keyshortcuts="/"
        className="ml-auto h-8 justify-start text-dim max-md:w-8 max-md:px-0 max-md:justify-center md:mx-auto md:w-full md:max-w-sm"
      >
        <Search size={15} aria-hidden="true" />
        <span className="hidden flex-1 text-left font-normal md:inline">Search</span>
        <kbd className="hidden rounded border border-line px-1.5 text-xs md:inline">/</kbd>
      </Button>
      <ButtonLink
        to="/p/$project/launch"
        params={{ project }}
        variant="primary"
        requires="vm:create"
        aria-keyshortcuts="c"
      >
        <Plus size={15} aria-hidden="true" />
        Launch
      </ButtonLink>
      <RunningTasks project={project} onClick={onTasks} />
      <ManualLink
        aria-label="Manual"
        title="Manual"
        className="flex size-8 shrink-0 items-center justify-center rounded-md hover:bg-hover max-md:hidden"
      >
        <BookOpen size={16} aria-hidden="true" />
      </ManualLink>
      <ThemeMenu />
      <UserMenu onHelp={onHelp} />
    </header>
  )
}

function RunningTasks({ project, onClick }: { project: string; onClick: () => void }) {
  const tasks = useList('task', project).data?.items ?? []
  const running = tasks.filter((task) => task.status.state === 'running').length
  if (running === 0) return null
  return (
    <Button
      variant="quiet"
      className="px-2 text-busy"
      aria-label={`${running} running tasks`}
      onClick={onClick}
    >
      <LoaderCircle size={15} className="animate-spin" aria-hidden="true" />
      {running}
    </Button>
  )
}

const THEMES: { theme: Theme; label: string; Icon: typeof Sun }[] = [
  { theme: 'system', label: 'System', Icon: SunMoon },
  { theme: 'light', label: 'Light', Icon: Sun },
  { theme: 'dark', label: 'Dark', Icon: Moon },
]

function ThemeMenu() {
  const theme = useTheme()
  const Icon = THEMES.find((item) => item.theme === theme)?.Icon ?? Sun
  return (
    <Menu
      label="Theme"
      variant="quiet"
      icon
      className="max-sm:hidden"
      button={<Icon size={16} aria-hidden="true" />}
      items={THEMES.map((item) => ({
        label: item.label,
        checked: theme === item.theme,
        onSelect: () => setTheme(item.theme),
      }))}
    />
  )
}

function UserMenu({ onHelp }: { onHelp: () => void }) {
  const navigate = useNavigate()
  const { data: session } = useQuery(sessionQuery)
  const leave = useSignOut()
  return (
    <Menu
      label={`User ${session?.user ?? ''}`}
      variant="quiet"
      icon
      button={<UserRound size={16} aria-hidden="true" />}
      items={[
        { label: 'Keyboard shortcuts', icon: <CircleHelp size={14} />, onSelect: onHelp },
        {
          label: 'Settings',
          icon: <SunMoon size={14} />,
          onSelect: () => void navigate({ to: '/settings' }),
        },
        { label: 'Sign out', icon: <LogOut size={14} />, onSelect: leave },
      ]}
    />
  )
}
