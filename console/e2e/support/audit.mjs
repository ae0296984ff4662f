// What axe-core finds on a page, which has to bypass the content security policy for it.
import { createRequire } from 'node:module'
import { picture } from './world.mjs'

const AXE = createRequire(import.meta.url).resolve('axe-core/axe.min.js')

/** Serious and critical faults, and what is cut off at the window's edge. */
export async function audit(page, place) {
  await page.addScriptTag({ path: AXE })
  const { violations } = await page.evaluate(() => window.axe.run(document, { resultTypes: ['violations'] }))
  const faults = violations
    .filter((fault) => ['serious', 'critical'].includes(fault.impact))
    .map((fault) => `${place}: ${fault.id}: ${fault.nodes.map((node) => node.target.join(' ')).slice(0, 3).join(', ')}`)
  const wider = await page.evaluate(() => {
    const main = document.querySelector('main')
    return main !== null && main.scrollWidth > main.clientWidth + 1
  })
  return wider ? [...faults, `${place}: wider than the window`] : faults
}

/** The same of a page as it stands, narrow and dark, then wide and light. */
export async function auditLooks(page, place) {
  const faults = []
  for (const [width, colorScheme] of [[390, 'dark'], [1280, 'light']]) {
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ colorScheme })
    faults.push(...(await audit(page, place)))
    await picture(page, `${place}-${colorScheme}`)
  }
  return faults
}
