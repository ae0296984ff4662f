// The menu of key combinations that a browser or its operating system would catch.
import { Keyboard } from 'lucide-react'
import { sendKeys } from '../../../api/actions'
import type { Vm } from '../../../api/types'
import { Menu } from '../../../components/Menu'
import { notifyError } from '../../../components/notices'

const COMBINATIONS = [
  'Ctrl-Alt-Del',
  'Ctrl-Alt-Backspace',
  'Ctrl-Alt-F1',
  'Ctrl-Alt-F2',
  'Ctrl-Alt-F3',
  'Ctrl-Alt-F7',
  'Alt-Tab',
  'Alt-F4',
  'Win',
  'Win-R',
  'Print',
  'Esc',
  'Tab',
  'F2',
  'F8',
  'F12',
]

export function SendKeys({ vm }: { vm: Vm }) {
  const items = COMBINATIONS.map((label) => ({
    label,
    onSelect: () =>
      void sendKeys(vm, [label]).catch((error: unknown) =>
        notifyError(`Cannot send ${label}`, error),
      ),
  }))
  const button = (
    <>
      <Keyboard size={14} aria-hidden="true" /> Send keys
    </>
  )
  return <Menu label="Send keys" button={button} items={items} />
}
