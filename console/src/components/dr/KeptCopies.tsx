// The copies that a test has left running, and the button that deletes them.
import { cacheObject } from '../../api/cache'
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import { projectOf } from '../../api/refs'
import type { DrPlan } from '../../api/types'
import { PageLink } from '../cells'
import { CommandLine } from '../Copy'
import { DialogButton } from '../form/DialogButton'
import { FormDialog } from '../form/FormDialog'
import { dateTime } from '../format'
import { Panel } from '../Page'

export function KeptCopies({ plan }: { plan: DrPlan }) {
  const test = plan.status.last_test
  if (!test?.kept_until) return null

  return (
    <Panel
      title={`Test copies, kept until ${dateTime(test.kept_until)}`}
      className="lg:col-span-2"
      actions={
        <DialogButton label="End the test" requires="dr-plan:end-test">
          {(close) => <EndTestDialog plan={plan} onClose={close} />}
        </DialogButton>
      }
    >
      <div className="flex flex-wrap gap-4">
        {test.vms
          .flatMap((vm) => vm.restored_as ?? [])
          .map((name) => (
            <PageLink key={name} to={`/p/${projectOf(plan)}/vms/${name}`}>
              {name}
            </PageLink>
          ))}
      </div>
    </Panel>
  )
}

function EndTestDialog({ plan, onClose }: { plan: DrPlan; onClose: () => void }) {
  const { name } = plan.meta
  const submit = async () => {
    const path = `${objectPath('dr-plan', projectOf(plan), name)}/end-test`
    cacheObject('dr-plan', await request<DrPlan>('POST', path, { body: {} }))
  }
  return (
    <FormDialog
      title={`End the test of ${name}?`}
      submit="Delete the copies"
      danger
      onSubmit={submit}
      onClose={onClose}
    >
      {() => (
        <>
          <p>The copies are deleted, with everything that was written to them.</p>
          <CommandLine text={`novacron dr end-test ${name}`} />
        </>
      )}
    </FormDialog>
  )
}
