// The overview's charts: CPU and memory in the last hour, of the cluster or, for a tenant, of the project.
import { Link } from '@tanstack/react-router'
import { QueryChart } from '../../components/chart/QueryChart'
import { Panel } from '../../components/Page'

const LAST_HOUR = { span: 3_600_000 }

export function OverviewCharts({ project, system }: { project: string; system: boolean }) {
  const prefix = system ? 'novacron_node' : 'novacron_vm'
  const total = system ? 'total' : 'allocated'
  const shared = { range: LAST_HOUR, project: system ? undefined : project, fixed: true }
  const cpu = [
    { expr: `sum(rate(${prefix}_cpu_seconds_total[$__rate_interval]))`, legend: 'used' },
    { expr: `sum(${prefix}_cpus)`, legend: total },
  ]
  const memory = [
    { expr: `sum(${prefix}_memory_bytes)`, legend: 'used' },
    { expr: `sum(${prefix}_memory_max_bytes)`, legend: total },
  ]
  const more = (
    <Link
      to="/p/$project/dashboards/$name"
      params={{ project, name: system ? 'cluster' : 'project' }}
      className="link"
    >
      All charts
    </Link>
  )
  return (
    <Panel title="Last hour" className="lg:col-span-2" actions={more}>
      <div className="grid gap-x-6 gap-y-4 md:grid-cols-2">
        <QueryChart title="CPUs" unit="number" queries={cpu} {...shared} />
        <QueryChart title="Memory" unit="bytes" queries={memory} {...shared} />
      </div>
    </Panel>
  )
}
