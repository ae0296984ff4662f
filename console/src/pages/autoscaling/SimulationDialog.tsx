// Replays a group's policy on its past load or on a file.
import { useState } from 'react'
import { projectOf } from '../../api/refs'
import type { ScalingGroup, ScalingSimulation } from '../../api/types'
import type { Point } from '../../components/chart/data'
import { TimeChart } from '../../components/chart/TimeChart'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { quantityField, requiredNumberField } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { interval } from '../../components/format'
import { Rows } from '../../components/table/Rows'
import { readValues } from './forms'
import { PREDICTIVE } from './GroupDialog'
import { pastLoad, simulate } from './requests'

export function SimulationDialog({ group, onClose }: { group: ScalingGroup; onClose: () => void }) {
  const { policy } = group.spec
  const [file, setFile] = useState<File>()
  const [result, setResult] = useState<ScalingSimulation>()
  const { values, bind } = useForm({
    target: String(policy.targets[0]?.value ?? ''),
    predictive: policy.predictive,
    startup: interval(group.status.fleet.startup) || '5m',
    step: '1m',
  })
  const submit = async () => {
    setResult(undefined)
    const step = quantityField('step', values.step, 'duration') ?? 60
    const series = file
      ? { values: readValues(await file.text()), step }
      : await pastLoad(group, step)
    const targets = policy.targets
      .slice(0, 1)
      .map((target) => ({ ...target, value: requiredNumberField('policy.targets', values.target) }))
    const steps = policy.steps.filter(
      ({ metric }) => metric === (targets[0] ?? policy.steps[0])?.metric,
    )
    const startup = quantityField('startup', values.startup, 'duration')
    setResult(
      await simulate(projectOf(group), {
        ...series,
        startup,
        policy: { ...policy, targets, steps, predictive: values.predictive },
      }),
    )
  }
  return (
    <FormDialog
      title={`Simulate the policy of ${group.meta.name}`}
      submit="Simulate"
      onSubmit={submit}
      onClose={onClose}
      stays
    >
      {(problem) => (
        <>
          <div className="grid grid-cols-2 gap-3">
            <TextField
              label="Target per member"
              disabled={policy.targets.length === 0}
              {...bind('target', problem, 'policy.targets')}
            />
            <SelectField label="Forecast" options={PREDICTIVE} {...bind('predictive')} />
            <TextField label="Start-up time" {...bind('startup', problem, 'startup')} />
            <TextField label="Time between values" {...bind('step', problem, 'step')} />
          </div>
          <TextField
            label="Load file"
            type="file"
            className="block w-full"
            onChange={(event) => setFile(event.target.files?.[0])}
            hint="CSV whose last column is the whole group’s load. Without a file, the last week is replayed"
          />
          {result && <Result result={result} />}
        </>
      )}
    </FormDialog>
  )
}

function Result({ result: { policy, hpa, points } }: { result: ScalingSimulation }) {
  const line = (name: 'needed' | 'serving') => ({
    name,
    points: points.map((point): Point => [Date.parse(point.time), point[name]]),
  })
  const [needed, serving] = [line('needed'), line('serving')]
  const outcomes = [
    ['This policy', policy],
    ['Kubernetes HPA', hpa],
  ] as const
  return (
    <>
      <Rows
        label="Result"
        titles={['Rule', 'VM-hours', 'Under-provisioned']}
        rows={outcomes.map(([name, outcome]) => [
          name,
          [name, outcome.vm_hours.toFixed(1), `${outcome.under_provisioned.toFixed(2)} %`],
        ])}
      />
      <TimeChart
        title="Members"
        unit="number"
        series={[needed, serving]}
        from={needed.points[0]?.[0] ?? 0}
        to={needed.points.at(-1)?.[0] ?? 0}
      />
    </>
  )
}
