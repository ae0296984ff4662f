// The page of one task.
import { useParams } from '@tanstack/react-router'
import { called } from '../../api/kinds'
import { useObject } from '../../api/queries'
import { useProject } from '../../app/project'
import { Loaded, Page, Panel } from '../../components/Page'
import { actionBeforeTarget } from '../../components/task/progress'
import { CancelTask, taskMark } from '../../components/task/TaskSummary'
import { TaskDetails } from './TaskDetails'
import { TaskTrace } from './TaskTrace'

export function TaskPage() {
  const { name = '' } = useParams({ strict: false })
  const query = useObject('task', useProject(), name)
  const task = query.data
  const title = task ? `${actionBeforeTarget(task)} ${called(task.spec.target)}` : `Task ${name}`
  return (
    <Page title={title} extra={task && taskMark(task)} actions={task && <CancelTask task={task} />}>
      <Loaded query={query}>
        {(task) => (
          <>
            <Panel title="Task">
              <TaskDetails task={task} />
            </Panel>
            {task.status.traceparent && <TaskTrace task={task} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}
