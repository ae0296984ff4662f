import { expect, test } from 'vitest'
import { resetUndefined } from '../../api/mergePatch'
import { groupCommand, groupForm, groupSpec, readValues } from './forms'

test('a new group tracks its CPU, and the CLI line says the same', () => {
  const form = {
    ...groupForm(),
    name: 'web',
    template: 'web-v1',
    predictive: 'on' as const,
    steps: [{ metric: 'requests', above: '80', below: '', change: '2', query: 'unused' }],
  }
  expect(JSON.parse(JSON.stringify(groupSpec(form)))).toMatchObject({
    template: 'web-v1',
    policy: {
      min: 1,
      max: 4,
      targets: [{ metric: 'cpu', value: 60 }],
      steps: [{ metric: 'requests', above: 80, change: 2 }],
    },
  })
  expect(groupCommand(form)).toBe(
    "novacron scaling-group create web --template web-v1 --min 1 --max 4 --target 'cpu=60%' --step 'requests>80:+2' --predictive on",
  )
})

test('a patch resets cleared fields and keeps a zero', () => {
  const patch = resetUndefined(groupSpec({ ...groupForm(), stabilization: '0s' }))
  expect(patch).toMatchObject({
    load_balancer: null,
    policy: { vertical: null, season: null, stabilization: 0 },
  })
  expect(() => groupSpec({ ...groupForm(), max: 'many' })).toThrow('"many" is not a number')
  expect(() => groupSpec({ ...groupForm(), max: '' })).toThrow('enter a number')
})

test('a series is the last column, with gaps', () => {
  expect(readValues('time,load\r\n0,1.5\r\n60,\r\n120,NaN\r\n180,"0"\r\n')).toEqual([
    1.5,
    null,
    null,
    0,
  ])
})
