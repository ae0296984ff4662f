// History search parameters, which are kept in the URL, and the paginated query.
import { useInfiniteQuery } from '@tanstack/react-query'
import { useNavigate, useSearch } from '@tanstack/react-router'
import { request } from '../../api/client'
import type { Page } from '../../api/types'
import { readListSearch } from '../../components/table/listState'

export const FIELDS = ['object', 'actor', 'action', 'level', 'since', 'until'] as const
export type Field = (typeof FIELDS)[number]
export type Search = Partial<Record<Field, string>>

export function useHistorySearch() {
  const params = readListSearch(useSearch({ strict: false }))
  const navigate = useNavigate()
  const search: Search = Object.fromEntries(
    FIELDS.flatMap((field) => (params[field] ? [[field, params[field]]] : [])),
  )
  const set = (change: Search) =>
    void navigate({
      to: '.',
      search: () => readListSearch({ ...search, ...change }),
      replace: true,
    })
  return { search, set }
}

/** Builds the API query. Dates become timestamps, and the end date is inclusive. */
export function queryOf(search: Search, page: string): string {
  const query = new URLSearchParams({ limit: '100' })
  for (const field of FIELDS) {
    const value = search[field]?.trim()
    if (value)
      query.set(field, field === 'since' || field === 'until' ? toTimestamp(value, field) : value)
  }
  if (page) query.set('page_token', page)
  return query.toString()
}

function toTimestamp(day: string, field: Field): string {
  const time = new Date(`${day}T00:00`)
  if (Number.isNaN(time.getTime())) return day
  if (field === 'until') time.setDate(time.getDate() + 1)
  return time.toISOString()
}

/** Newest first, a page at a time. */
export function useHistory<T>(stream: string, search: Search) {
  return useInfiniteQuery({
    queryKey: ['history', stream, search],
    queryFn: ({ pageParam, signal }) =>
      request<Page<T>>('GET', `/v1/history/${stream}?${queryOf(search, pageParam)}`, { signal }),
    initialPageParam: '',
    getNextPageParam: (last) => last.next_page_token,
    // History is not watched, so refetch on every search.
    staleTime: 0,
  })
}
