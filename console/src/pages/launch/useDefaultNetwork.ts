// The network of a new VM that names none.
import { useList } from '../../api/queries'

/** The project's default network if it exists, otherwise `user`. */
export function useDefaultNetwork(project: string): string {
  const networks = useList('network', project).data?.items ?? []
  const preferred = useList('project', '').data?.items.find((item) => item.meta.name === project)
    ?.spec.default_network
  return networks.find((item) => item.meta.name === preferred)?.meta.name ?? 'user'
}
