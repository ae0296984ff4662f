// Accessibility checks with axe-core. The page must bypass the content security policy.
import { createRequire } from 'node:module'
import { saveScreenshot } from './server.mjs'

const AXE = createRequire(import.meta.url).resolve('axe-core/axe.min.js')

/** Returns serious and critical violations, and horizontal overflow. */
export async function audit(page, label) {
  await page.addScriptTag({ path: AXE })
  const { violations } = await page.evaluate(() =>
    window.axe.run(document, { resultTypes: ['violations'] }),
  )
  const findings = violations
    .filter((violation) => ['serious', 'critical'].includes(violation.impact))
    .map(
      (violation) =>
        `${label}: ${violation.id}: ${violation.nodes
          .map((node) => node.target.join(' '))
          .slice(0, 3)
          .join(', ')}`,
    )
  const wider = await page.evaluate(() => {
    const main = document.querySelector('main')
    return main !== null && main.scrollWidth > main.clientWidth + 1
  })
  return wider ? [...findings, `${label}: wider than the window`] : findings
}

/** Audits the current page narrow and dark, then wide and light. */
export async function auditVariants(page, label) {
  const findings = []
  for (const [width, colorScheme] of [
    [390, 'dark'],
    [1280, 'light'],
  ]) {
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ colorScheme })
    findings.push(...(await audit(page, label)))
    await saveScreenshot(page, `${label}-${colorScheme}`)
  }
  return findings
}
