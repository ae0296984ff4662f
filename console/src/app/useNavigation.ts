// The navigation for the current user and project, and the current position in it.
import { useLocation } from '@tanstack/react-router'
import { useMemo } from 'react'
import { useSystemRole } from '../api/queries'
import { entriesOf, navigation, pageAt, type NavGroup } from './navigation'
import { useProject } from './project'

export function useNavigation(): NavGroup[] {
  const project = useProject()
  const system = useSystemRole()
  return useMemo(() => navigation(project, system), [project, system])
}

export function useCurrentPage() {
  const groups = useNavigation()
  const page = pageAt(groups, useLocation().pathname)
  return { page, entry: page && entriesOf(groups).find((entry) => entry.pages.includes(page)) }
}
