// The checkboxes that the forms to restore, recall and clone have in common.
import { Checkbox } from './Checkbox'

export function NoLabels(props: { checked: boolean; onChange: (checked: boolean) => void }) {
  return (
    <Checkbox
      label="Without labels, so that the original's load balancers and policies do not select it"
      {...props}
    />
  )
}

export function SkipDamaged(props: { checked: boolean; onChange: (checked: boolean) => void }) {
  return <Checkbox label="Write zeros in place of damaged data" {...props} />
}
