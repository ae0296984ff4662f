// The certificates that a VM's Secure Boot trusts, and the enrollment of those of 2023.
import type { Vm } from '../../../api/types'
import { Checkbox } from '../../../components/form/Checkbox'
import { DetailList } from '../../../components/Page'
import { Section, type FormProps } from './Section'

interface Form {
  enroll_certificates: boolean
}

function initialForm({ spec }: { spec: Partial<Vm['spec']> }): Form {
  return { enroll_certificates: spec.enroll_certificates ?? false }
}

export function SecureBoot({ vm }: { vm: Vm }) {
  const names = (variable: string) => (
    <ul>
      {vm.status.secure_boot_certificates
        ?.filter((certificate) => certificate.variable === variable)
        .map(({ sha256, common_name }) => (
          <li key={sha256} title={`SHA-256 ${sha256}`}>
            {common_name}
          </li>
        )) ?? <li>unknown until the VM has run</li>}
    </ul>
  )
  return (
    <Section
      title="Secure Boot"
      vm={vm}
      initial={initialForm}
      read={(form: Form) => ({ spec: form })}
      fields={(props) => <Fields {...props} />}
    >
      <DetailList
        details={[
          ['Platform key', names('PK')],
          ['Key exchange keys', names('KEK')],
          ['Trusted signers', names('db')],
          ['Enrollment', vm.spec.enroll_certificates ? 'at each start' : 'off'],
        ]}
      />
    </Section>
  )
}

function Fields({ form, set }: FormProps<Form>) {
  return (
    <div className="space-y-3">
      <Checkbox
        label="Add Microsoft’s certificates of 2023 at the next start"
        checked={form.enroll_certificates}
        onChange={(checked) => set({ enroll_certificates: checked })}
      />
      <p>
        BitLocker will ask for its recovery key, unless you first run{' '}
        <code>manage-bde -protectors -disable C: -RebootCount 0</code> in the guest. Enable it again
        afterwards.
      </p>
    </div>
  )
}
