// Searches the VMs of all projects on the server.
import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { request } from './client'
import type { Schemas } from './requestTypes'

export type SearchHit = Schemas['SearchHit']

/** Sends no request for an empty text. */
export function useVmSearch(text: string, limit: number) {
  const query = text.trim()
  return useQuery({
    queryKey: ['search', query, limit],
    queryFn: ({ signal }) =>
      request<Schemas['SearchResults']>(
        'GET',
        `/v1/search?${new URLSearchParams({ query, limit: String(limit) })}`,
        { signal },
      ),
    enabled: query !== '',
    placeholderData: keepPreviousData,
    gcTime: 0,
  })
}
