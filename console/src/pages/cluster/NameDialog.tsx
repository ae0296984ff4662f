// Names the cluster.
import { useQuery } from '@tanstack/react-query'
import { request } from '../../api/client'
import { sessionQuery } from '../../api/queries'
import { commandLine } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import { TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { useForm } from '../../components/form/useForm'
import { SETTINGS_PATH } from './settings'

export function NameDialog({ onClose }: { onClose: () => void }) {
  const session = useQuery(sessionQuery)
  const { values, bind } = useForm({ name: session.data?.cluster_name ?? '' })
  const submit = () =>
    request('PATCH', SETTINGS_PATH, { body: values }).then(() => session.refetch())

  return (
    <FormDialog title="Name the cluster" submit="Save" onSubmit={submit} onClose={onClose}>
      {(problem) => (
        <>
          <TextField
            label="Name"
            hint="Every user sees it in the top bar and in the title of the browser's tab."
            data-autofocus=""
            {...bind('name', problem, 'name')}
          />
          <CommandLine text={commandLine(['cluster', 'set', '--name', values.name], [])} />
        </>
      )}
    </FormDialog>
  )
}
