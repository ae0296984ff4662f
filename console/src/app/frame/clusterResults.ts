// Search results from the server: VMs of all projects, also by address, MAC, label and notes.
import { useVmSearch, type SearchHit } from '../../api/search'
import { useDebounced } from '../../components/hooks'
import type { SearchResult } from './rank'

const LIMIT = 20

/** Leaves out the VMs that `known` already has. */
export function useClusterResults(
  project: string,
  text: string,
  known: SearchResult[],
): SearchResult[] {
  const query = useDebounced(text)
  const { data, isPlaceholderData } = useVmSearch(query, LIMIT)
  // Enter must never open the result of an earlier text.
  if (!data || isPlaceholderData || query !== text) return []
  return data.items
    .map((hit) => result(hit, project))
    .filter(({ to }) => !known.some((hit) => hit.to === to))
}

function result({ vm, state, field, value }: SearchHit, project: string): SearchResult {
  const to = `/p/${vm.project}/vms/${vm.name}`
  const details = [vm.project !== project && `project ${vm.project}`, field !== 'name' && value]
  return { id: to, what: 'VM', name: [vm.name, ...details].filter(Boolean).join(' · '), state, to }
}
