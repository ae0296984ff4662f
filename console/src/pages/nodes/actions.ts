// Node actions that report their result as a notification.
import { restoreNode, startGuests } from '../../api/actions'
import type { Node } from '../../api/types'
import { notify, notifyError } from '../../components/notices'

export async function releaseGuests(node: Node): Promise<void> {
  const { name } = node.meta
  try {
    await startGuests(node)
    notify({ tone: 'ok', title: `Starting all guests on ${name}` })
  } catch (error) {
    notifyError(`Cannot start the guests on ${name}`, error)
  }
}

export async function endMaintenance(node: Node, skipMigrations = false): Promise<void> {
  try {
    await restoreNode(node, skipMigrations)
  } catch (error) {
    notifyError(`Cannot end maintenance on ${node.meta.name}`, error)
  }
}
