// A VM's answer file for Windows Setup. It is a secret, so it can be replaced but not read.
import type { Vm, VmPatch } from '../../../api/types'
import { Checkbox } from '../../../components/form/Checkbox'
import { TextArea } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { DetailList } from '../../../components/Page'
import { Section, type FormProps } from './Section'

interface Form {
  text: string
  remove: boolean
}

export function AnswerFile({ vm }: { vm: Vm }) {
  const isSet = Boolean(vm.spec.unattend)
  return (
    <Section
      title="Answer file"
      vm={vm}
      initial={(): Form => ({ text: '', remove: false })}
      read={read}
      fields={(props) => <Fields {...props} isSet={isSet} />}
    >
      <DetailList details={[['autounattend.xml', isSet ? 'stored as a secret' : 'none']]} />
    </Section>
  )
}

function read({ text, remove }: Form): VmPatch {
  return { spec: { unattend: remove ? null : text || undefined } }
}

function Fields({ form, set, problem, isSet }: FormProps<Form> & { isSet: boolean }) {
  return (
    <div className="space-y-3">
      <TextArea
        label="XML"
        value={form.text}
        disabled={form.remove}
        error={errorAt(problem, 'spec.unattend')}
        hint="Windows Setup reads it from a CD at the next start."
        onChange={(event) => set({ text: event.target.value })}
      />
      {isSet && (
        <Checkbox
          label="Remove the answer file"
          checked={form.remove}
          onChange={(remove) => set({ remove })}
        />
      )}
    </div>
  )
}
