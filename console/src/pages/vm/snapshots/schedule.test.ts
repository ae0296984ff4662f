import { expect, test } from 'vitest'
import {
  commandLine,
  fieldsOf,
  describeSchedule,
  scheduleOf,
  describeScheduleTime,
  invalidField,
} from './schedule'

test('fields become a schedule and come back', () => {
  const schedule = { hourly: 0, daily: 7, weekly: 4, monthly: 0, at: '02:00' }
  const fields = fieldsOf(schedule)
  expect(fields).toEqual({ hourly: '', daily: '7', weekly: '4', monthly: '', at: '02:00' })
  expect(scheduleOf(fields)).toEqual(schedule)
  expect(describeSchedule(schedule)).toBe('7 daily and 4 weekly')
  expect(commandLine('web', schedule)).toBe(
    'novacron snapshot schedule web --daily 7 --weekly 4 --at 02:00',
  )
})

test('an hourly schedule shows only the minute', () => {
  const schedule = { hourly: 24, daily: 0, weekly: 0, monthly: 0, at: '02:30' }
  expect(describeScheduleTime(schedule)).toBe('at minute 30 of every hour')
  expect(describeScheduleTime({ ...schedule, daily: 1 })).toBe('at 02:30 UTC')
})

test('all-zero counts mean no schedule', () => {
  const schedule = scheduleOf(fieldsOf(null))
  expect(schedule).toBeNull()
  expect(commandLine('web', schedule)).toBe('novacron snapshot schedule web --none')
})

test('only valid counts are accepted', () => {
  const fields = fieldsOf(null)
  expect(invalidField(fields)).toBeUndefined()
  expect(invalidField({ ...fields, daily: '1000' })).toBeUndefined()
  for (const text of ['x', '-1', '1.5', '1001'])
    expect(invalidField({ ...fields, weekly: text })).toBe('weekly')
})
