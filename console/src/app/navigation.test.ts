import { expect, test } from 'vitest'
import { entriesOf, navigation, pageAt, pagesOf } from './navigation'

test('a path belongs to the page with the longest matching URL', () => {
  const label = (path: string) => pageAt(navigation('acme:web', true), path)?.label
  expect(label('/p/acme:web/')).toBe('Overview')
  expect(label('/p/acme:web/vms/db/events')).toBe('VMs')
  expect(label('/p/acme:web/replications/shop')).toBe('Plans and replications')
  expect(label('/history')).toBe('Audit log')
  expect(label('/history/tasks')).toBe('Task history')
  expect(label('/p/acme:web/launch')).toBeUndefined()
})

test('a tenant sees no system pages, and an entry opens its first visible tab', () => {
  const groups = navigation('team', false)
  expect(groups.map((group) => group.label)).not.toContain('Cluster')
  expect(pagesOf(groups).filter((page) => page.system)).toEqual([])
  expect(entriesOf(groups).find((entry) => entry.label === 'Projects and quotas')?.to).toBe(
    '/p/team/usage',
  )
})
