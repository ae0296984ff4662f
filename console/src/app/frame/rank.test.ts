import { expect, test } from 'vitest'
import { rank } from './rank'

const hits = ['my-web', 'web-2', 'web', 'db', 'Stop web'].map((name) => ({
  id: name,
  what: name.includes(' ') ? 'action' : 'VM',
  name,
  to: `/${name}`,
}))
const names = (text: string) => rank(hits, text).map((hit) => hit.name)

test('exact matches rank above prefixes, and prefixes above substrings', () => {
  expect(names('WEB ')).toEqual(['web', 'web-2', 'my-web', 'Stop web'])
})

test('a kind with a name finds what it names', () => {
  expect(names('vm db')).toEqual(['db'])
})

test('words are found in any order', () => {
  expect(names('web stop')).toEqual(['Stop web'])
})

test('a keyword finds a page, below the matches by name', () => {
  const pages = [
    { id: 'a', what: 'page', name: 'Roles', keywords: 'Administration rbac' },
    { id: 'b', what: 'VM', name: 'test-rbac' },
  ]
  expect(rank(pages, 'RBAC').map((hit) => hit.name)).toEqual(['test-rbac', 'Roles'])
  expect(rank(pages, 'strat')).toEqual([])
})
