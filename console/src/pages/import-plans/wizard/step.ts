// What the import wizard passes to each of its steps.
import type { Problem } from '../../../api/client'
import type { Form } from '../../../components/form/useForm'
import type { Draft, SourceVm } from './draft'

export interface StepProps {
  form: Form<Draft>
  problem: Problem | undefined
  /** The VMs of the chosen hypervisor. */
  inventory: SourceVm[]
  hypervisors: string[]
  isNew: boolean
}
