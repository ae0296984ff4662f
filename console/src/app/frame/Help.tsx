// The keyboard shortcuts dialog.
import { Dialog } from '../../components/Dialog'
import { Kbd } from './Kbd'
import { pagesOf } from '../navigation'
import { useNavigation } from '../useNavigation'

/** `the overview`, `VMs`, `networks` */
function inSentence(label: string): string {
  if (label === 'VMs') return label
  return label === 'Overview' ? 'the overview' : label.toLowerCase()
}

const GLOBAL_SHORTCUTS = [
  ['?', 'This help'],
  ['/', 'Search; also Ctrl-K'],
  ['f', 'Filter the list'],
  ['c', 'Launch a VM'],
]

const IN_LISTS = [
  ['j  k', 'Next and previous row'],
  ['x', 'Select the row'],
  ['Enter', 'Open the row'],
  ['s', 'Start the current VM'],
  ['Esc', 'Close, or back to the list'],
]

export function Help({ onClose }: { onClose: () => void }) {
  const shortcuts = pagesOf(useNavigation()).flatMap(({ key, label }) =>
    key ? [[`g ${key}`, `Go to ${inSentence(label)}`]] : [],
  )
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <dl className="grid grid-cols-[5rem_1fr] gap-y-1.5">
        {[...GLOBAL_SHORTCUTS, ...shortcuts, ...IN_LISTS].map(([key = '', text]) => (
          <div key={key} className="contents">
            <dt>
              <Kbd keys={key} />
            </dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
      <p className="mt-4 text-dim">
        Shortcuts are disabled while a guest’s serial console or screen has the focus.
      </p>
    </Dialog>
  )
}
