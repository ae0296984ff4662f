// A link to the object that a reference names.
import { Link } from '@tanstack/react-router'
import { called } from '../api/kinds'
import type { ObjectRef } from '../api/types'
import { refHref } from './href'

export function RefLink({ target, href = refHref(target) }: { target: ObjectRef; href?: string }) {
  return href ? (
    <Link to={href} className="link">
      {called(target)}
    </Link>
  ) : (
    <>{called(target)}</>
  )
}
