// The canvas of a `TimeChart`, loaded lazily. The parent provides the legend and the text alternative.
import { useEffect, useRef } from 'react'
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { useDark } from '../../app/theme'
import { clock, dateTime } from '../format'
import { colourOf, type Band, type Mark, type Point, type Series } from './data'
import { formatValue, type Unit } from './units'

export interface PlotProps {
  unit: Unit
  series: Series[]
  from: number
  to: number
  band?: Band[]
  marks?: Mark[]
  onCursor: (time: number | undefined) => void
  onZoom?: (from: number, to: number) => void
}

/** Tick steps for a byte axis: powers of two. */
const BINARY = Array.from({ length: 60 }, (_, power) => 2 ** power)
const DAY_MS = 86_400_000

export default function Plot(props: PlotProps) {
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot>(undefined)
  const latest = useRef(props)
  const dark = useDark()
  const { series, band, marks, from, to } = props
  // uPlot fixes its series and colours when it is created.
  const shape = `${props.unit} ${series.map((each) => (each.dashed ? 'd' : 's')).join('')} ${band?.length ? 'band' : ''}`

  useEffect(() => {
    latest.current = props
  })
  useEffect(() => {
    const container = box.current
    if (!container) return
    const size = () => ({ width: container.clientWidth, height: container.clientHeight })
    const made = new uPlot({ ...options(latest), ...size() }, table(latest.current), container)
    plot.current = made
    const observer = new ResizeObserver(() => made.setSize(size()))
    observer.observe(container)
    return () => {
      observer.disconnect()
      made.destroy()
      plot.current = undefined
    }
  }, [dark, shape])
  useEffect(() => {
    plot.current?.setData(table(latest.current))
  }, [series, band, marks, from, to])

  return (
    <div
      ref={box}
      className="h-full overflow-hidden [&_.u-select]:bg-accent/20!"
      aria-hidden="true"
    />
  )
}

function table({ series, band }: PlotProps): uPlot.AlignedData {
  const edges: Point[][] = band?.length
    ? [band.map(([time, , high]) => [time, high]), band.map(([time, low]) => [time, low])]
    : []
  const tables = [...series.map((each) => each.points), ...edges].map(
    (points): uPlot.AlignedData => [
      points.map(([time]) => time / 1000),
      points.map(([, value]) => value),
    ],
  )
  return uPlot.join(tables)
}

function options(latest: { current: PlotProps }): Omit<uPlot.Options, 'width' | 'height'> {
  const style = getComputedStyle(document.documentElement)
  const colour = (name: string) => style.getPropertyValue(`--${name}`).trim()
  const { unit, series, band, onZoom } = latest.current
  const axis: uPlot.Axis = {
    stroke: colour('dim'),
    font: '11px sans-serif',
    grid: { stroke: colour('line'), width: 1 },
    ticks: { show: false },
  }
  const edge: uPlot.Series = { stroke: 'transparent', points: { show: false } }
  const lines = series.map((each, index): uPlot.Series => ({
    stroke: colourOf(index),
    width: 1.5,
    dash: each.dashed ? [5, 4] : undefined,
    points: { show: false, size: 4, fill: colourOf(index), filter: isolatedPoints },
  }))
  return {
    legend: { show: false },
    padding: [8, 16, 0, 0],
    cursor: {
      y: false,
      points: { size: 5 },
      drag: { x: onZoom !== undefined, y: false, setScale: false },
    },
    scales: {
      x: { time: true, range: () => [latest.current.from / 1000, latest.current.to / 1000] },
      y: { range: (_, least, most) => [Math.min(0, least || 0), most > 0 ? most * 1.05 : 1] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 70,
        values: (_, times) =>
          times.map((time) => tickLabel(time * 1000, latest.current.to - latest.current.from)),
      },
      {
        ...axis,
        ...(unit.startsWith('bytes') && { incrs: BINARY }),
        size: 74,
        space: 32,
        values: (_, values) => values.map((value) => formatValue(value, unit)),
      },
    ],
    series: [{}, ...lines, ...(band?.length ? [edge, { ...edge }] : [])],
    bands: band?.length
      ? [{ series: [series.length + 1, series.length + 2], fill: `${colourOf(0)}30` }]
      : [],
    hooks: {
      draw: [(plot) => drawMarks(plot, latest.current.marks ?? [], colour('dim'))],
      setCursor: [
        (plot) =>
          latest.current.onCursor(
            (plot.cursor.left ?? -1) < 0 ? undefined : timeAt(plot, plot.cursor.left ?? 0),
          ),
      ],
      setSelect: [
        (plot) => {
          const { left, width } = plot.select
          plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false)
          if (width > 5) latest.current.onZoom?.(timeAt(plot, left), timeAt(plot, left + width))
        },
      ],
    },
  }
}

const timeAt = (plot: uPlot, position: number): number =>
  Math.round(plot.posToVal(position, 'x') * 1000)

/** A value between two gaps has no line, so it is drawn as a point. */
function isolatedPoints(plot: uPlot, index: number): number[] {
  const values: ArrayLike<number | null | undefined> = plot.data[index] ?? []
  return Array.from(values).flatMap((value, at) =>
    value != null && values[at - 1] === null && (values[at + 1] ?? null) === null ? [at] : [],
  )
}

function tickLabel(time: number, span: number): string {
  const date = new Date(time)
  if (span < 600_000) return dateTime(date).slice(11)
  const isMidnight = date.getHours() === 0 && date.getMinutes() === 0
  return span > 3 * DAY_MS && isMidnight
    ? date.toLocaleDateString([], { month: 'short', day: 'numeric' })
    : clock(date)
}

function drawMarks(plot: uPlot, marks: Mark[], colour: string): void {
  const { ctx, bbox } = plot
  const size = 4 * devicePixelRatio
  ctx.save()
  ctx.strokeStyle = ctx.fillStyle = colour
  ctx.lineWidth = 1
  ctx.setLineDash([3, 3])
  for (const x of new Set(
    marks.map((mark) => Math.round(plot.valToPos(mark.time / 1000, 'x', true))),
  )) {
    if (x < bbox.left || x > bbox.left + bbox.width) continue
    ctx.stroke(new Path2D(`M${x} ${bbox.top}v${bbox.height}`))
    ctx.fill(new Path2D(`M${x - size} ${bbox.top - size}h${2 * size}l${-size} ${1.5 * size}z`))
  }
  ctx.restore()
}
