// The layout of the sign-in pages.
import { useEffect, type ReactNode } from 'react'
import { withBase } from '../../api/base'

export function SignInLayout({ title, children }: { title: string; children: ReactNode }) {
  useEffect(() => {
    document.title = 'Sign in – NovaCron'
  }, [])
  return (
    <main className="flex min-h-dvh items-center justify-center bg-page p-4">
      <div className="panel w-full max-w-md p-6">
        <img src={withBase('/favicon.svg')} alt="" width={36} height={36} className="mb-4" />
        <h1 className="mb-2 text-xl font-semibold">{title}</h1>
        {children}
      </div>
    </main>
  )
}
