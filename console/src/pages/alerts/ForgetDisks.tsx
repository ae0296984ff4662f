// Asks the operator to confirm that a node's unavailable disks were removed on purpose.
import { forgetDisks } from '../../api/actions'
import { CommandLine } from '../../components/Copy'
import { FormDialog } from '../../components/form/FormDialog'
import { notify } from '../../components/notices'

export function ForgetDisks({ node, onClose }: { node: string; onClose: () => void }) {
  const submit = async () => {
    await forgetDisks(node)
    notify({
      tone: 'ok',
      title: `${node} will forget its unavailable disks`,
      text: 'Their alerts resolve within two minutes.',
    })
  }
  return (
    <FormDialog
      title={`Forget the unavailable disks of ${node}?`}
      submit="Forget disks"
      onSubmit={submit}
      onClose={onClose}
    >
      {() => (
        <>
          <p>
            The node stops alerting on <strong>all</strong> of its missing and unreadable disks. Do
            this after you have removed or replaced them. A disk that answers later is watched
            again.
          </p>
          <CommandLine text={`novacron node forget-disks ${node}`} stacked />
        </>
      )}
    </FormDialog>
  )
}
