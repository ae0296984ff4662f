// Prints the Grafana dashboard, which has the panels of the web console's dashboards:
//   node deploy/grafana/generate.mjs > deploy/grafana/novacron.json
import { readFileSync } from 'node:fs'

const rows = JSON.parse(readFileSync(new URL('../../console/src/pages/dashboards/panels.json', import.meta.url), 'utf8'))
const TITLES = { cluster: 'Cluster', storage: 'Storage', node: 'Node $node', project: 'Project $project', vm: 'VM $vm' }
const UNITS = { number: 'short', bytes: 'bytes', 'bytes/s': 'binBps', ratio: 'percentunit', seconds: 's', 'per-second': 'ops' }
const HEIGHT = 8
const datasource = { type: 'prometheus', uid: '${datasource}' }

const panels = []
let top = 0
for (const [name, title] of Object.entries(TITLES)) {
  panels.push({ id: panels.length + 1, type: 'row', title, collapsed: false, gridPos: { x: 0, y: top, w: 24, h: 1 } })
  for (const [index, panel] of rows[name].entries()) {
    panels.push({
      id: panels.length + 1, type: 'timeseries', title: panel.title, datasource,
      gridPos: { x: (index % 2) * 12, y: top + 1 + Math.floor(index / 2) * HEIGHT, w: 12, h: HEIGHT },
      fieldConfig: { defaults: { unit: UNITS[panel.unit], min: 0 }, overrides: [] },
      targets: panel.queries.map(({ expr, legend }, at) => ({ refId: 'ABCDEF'[at], expr, legendFormat: legend })),
    })
  }
  top += 1 + Math.ceil(rows[name].length / 2) * HEIGHT
}

const variable = (name, series) => ({ name, type: 'query', datasource, query: `label_values(${series}, ${name})`, refresh: 2, sort: 1 })
const dashboard = {
  uid: 'novacron', title: 'NovaCron', schemaVersion: 39, time: { from: 'now-6h', to: 'now' }, refresh: '30s', graphTooltip: 1,
  templating: {
    list: [
      { name: 'datasource', type: 'datasource', query: 'prometheus' },
      variable('node', 'novacron_node_cpus'),
      variable('project', 'novacron_vm_cpus'),
      variable('vm', 'novacron_vm_cpus{project="$project"}'),
    ],
  },
  panels,
}
console.log(JSON.stringify(dashboard, null, 2))
