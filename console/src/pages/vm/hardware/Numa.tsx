// A VM's NUMA policy and CPU pinning.
import type { NumaPolicy, Vm } from '../../../api/types'
import { Checkbox } from '../../../components/form/Checkbox'
import { SelectField } from '../../../components/form/Field'
import { errorAt } from '../../../components/form/FormDialog'
import { shareText } from '../../../components/node/numa'
import { DetailList } from '../../../components/Page'
import { NUMA_POLICIES, PINNING_LABEL } from '../../../components/vm/options'
import { Section, type FormProps } from './Section'

interface CellsForm {
  numa: NumaPolicy
  pinned: boolean
}

export function Numa({ vm }: { vm: Vm }) {
  const { numa, pinned } = vm.spec
  return (
    <Section
      title="NUMA cells"
      vm={vm}
      initial={({ spec }) => ({ numa: spec.numa, pinned: spec.pinned })}
      read={(form: CellsForm) => ({ spec: form })}
      fields={(props) => <Fields {...props} />}
    >
      <DetailList
        details={[
          ['Policy', NUMA_POLICIES.find((item) => item.value === numa)?.label ?? numa],
          ['CPUs', pinned ? 'pinned to physical CPUs' : 'shared with other VMs'],
          ...(vm.status.placement?.cells ?? []).map((share): [string, string] => [
            `Cell ${share.cell}`,
            shareText(share),
          ]),
        ]}
      />
    </Section>
  )
}

function Fields({ form, set, problem }: FormProps<CellsForm>) {
  return (
    <div className="space-y-3">
      <SelectField
        label="NUMA policy"
        value={form.numa}
        options={NUMA_POLICIES}
        error={errorAt(problem, 'spec.numa')}
        hint="Applies on nodes with several NUMA cells. Stop the VM to change it."
        onChange={(event) => set({ numa: event.target.value as NumaPolicy })}
      />
      <Checkbox
        label={PINNING_LABEL}
        checked={form.pinned}
        onChange={(checked) => set({ pinned: checked })}
      />
    </div>
  )
}
