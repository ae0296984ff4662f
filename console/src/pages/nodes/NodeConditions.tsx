// What is observed to work on a node, and what does not.
import type { Node } from '../../api/types'
import { dateTime, words } from '../../components/format'
import { Panel } from '../../components/Page'
import { sentence } from '../../components/sentences'
import { StateMark } from '../../components/StateMark'
import { Rows } from '../../components/table/Rows'

export function NodeConditions({ node }: { node: Node }) {
  const conditions = node.status.conditions ?? []
  if (conditions.length === 0) return null
  return (
    <Panel title="Conditions" className="overflow-x-auto lg:col-span-2">
      <Rows
        label="Conditions"
        titles={['Condition', 'Status', 'Since', 'Reason']}
        rows={conditions.map(({ type, name, status, changed_at, reason }) => [
          `${type}/${name ?? ''}`,
          [
            name ? `${words(type)} ${name}` : words(type),
            <StateMark key="status" state={status} word={status === 'ok' ? 'OK' : undefined} />,
            dateTime(changed_at),
            reason ? sentence(reason) : '–',
          ],
        ])}
      />
    </Panel>
  )
}
