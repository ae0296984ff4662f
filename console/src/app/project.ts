// The current project: from the URL, otherwise the last one visited.
import { useParams } from '@tanstack/react-router'

const KEY = 'novacron.project'

export function lastProject(): string {
  try {
    return localStorage.getItem(KEY) ?? 'default'
  } catch {
    return 'default'
  }
}

export function rememberProject(project: string): void {
  try {
    localStorage.setItem(KEY, project)
  } catch {
    // Without storage the project is not remembered; the URL still has it.
  }
}

export function useProject(): string {
  const { project } = useParams({ strict: false })
  return project ?? lastProject()
}
