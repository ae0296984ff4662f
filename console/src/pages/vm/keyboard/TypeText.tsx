// Types text into a guest as key presses, for pasting and for phone keyboards, which report no key codes. The guest's
// layout is remembered in this browser.
import type RFB from '@novnc/novnc'
import { useEffect, useRef, useState } from 'react'
import { Checkbox } from '../../../components/form/Checkbox'
import { SelectField, TextArea } from '../../../components/form/Field'
import { FormDialog } from '../../../components/form/FormDialog'
import { useStored } from '../../../components/hooks'
import { LAYOUTS, type LayoutId } from './layouts'
import { pressesOf } from './presses'
import { typePresses } from './typeText'

const ENTER = { keysym: 0xff0d, code: 'Enter' }
const OPTIONS = Object.entries(LAYOUTS).map(([value, { name }]) => ({ value, label: name }))

export function TypeText({ rfb, name, onClose }: { rfb: RFB; name: string; onClose: () => void }) {
  const [kept, keep] = useStored<string>('screen.layout', 'us')
  const layout: LayoutId = kept in LAYOUTS ? (kept as LayoutId) : 'us'
  const [text, setText] = useState('')
  const [enter, setEnter] = useState(false)
  const [done, setDone] = useState<number>()
  const abort = useRef<AbortController>(undefined)
  useEffect(() => () => abort.current?.abort(), [])

  const { presses, missing } = pressesOf(text, layout)
  const all = enter ? [...presses, ENTER] : presses
  const submit = async () => {
    abort.current = new AbortController()
    await typePresses(rfb, all, setDone, abort.current.signal)
  }
  return (
    <FormDialog
      title={`Type text into ${name}`}
      submit="Type"
      disabled={all.length === 0 || missing.length > 0}
      onSubmit={submit}
      onClose={onClose}
    >
      {() => (
        <>
          <TextArea
            label="Text"
            data-autofocus=""
            rows={4}
            value={text}
            onChange={(event) => setText(event.target.value)}
            autoCapitalize="off"
            error={
              missing.length > 0
                ? `This layout cannot type ${missing.slice(0, 10).join(' ')}`
                : undefined
            }
          />
          <SelectField
            label="Keyboard layout"
            value={layout}
            options={OPTIONS}
            onChange={(event) => keep(event.target.value)}
            hint="The layout configured in the guest. Typing directly on the screen sends physical key positions and ignores this setting."
          />
          <Checkbox label="Press Enter after it" checked={enter} onChange={setEnter} />
          {done !== undefined && (
            <p role="status" className="text-dim">
              {done} of {all.length} keys pressed
            </p>
          )}
        </>
      )}
    </FormDialog>
  )
}
