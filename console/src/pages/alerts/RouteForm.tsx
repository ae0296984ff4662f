// The form that creates or changes an alert route.
import { replaceEntries, resetUndefined } from '../../api/mergePatch'
import { createObject, patchSpec } from '../../api/objects'
import type { Schemas } from '../../api/requestTypes'
import type { AlertRoute } from '../../api/types'
import { shellQuote } from '../../components/command'
import { CommandLine } from '../../components/Copy'
import type { Choice } from '../../components/form/choices'
import { SelectField, TextField } from '../../components/form/Field'
import { FormDialog } from '../../components/form/FormDialog'
import { requiredDurationField, splitList } from '../../components/form/parse'
import { useForm } from '../../components/form/useForm'
import { formatLabels, parseLabels, SEVERITIES } from './alerts'

const RECEIVERS: (Choice<Schemas['AlertReceiver']> & { example: string })[] = [
  { value: 'webhook', label: 'Webhook', example: 'https://example.org/hook' },
  { value: 'slack', label: 'Slack or compatible', example: 'https://hooks.slack.com/services/…' },
  { value: 'email', label: 'E-mail', example: 'smtp://mail.example.org:587' },
  { value: 'alertmanager', label: 'Alertmanager', example: 'http://alertmanager.example.org:9093' },
]

export function RouteForm({
  project,
  route,
  onClose,
}: {
  project: string
  route?: AlertRoute
  onClose: () => void
}) {
  const old = route?.spec
  const { values: form, bind } = useForm({
    name: route?.meta.name ?? '',
    receiver: old?.receiver ?? 'webhook',
    url: '',
    username: old?.username ?? '',
    password: '',
    to: old?.to?.join(', ') ?? '',
    from: old?.from ?? '',
    matchers: formatLabels(old?.matchers),
    min_severity: old?.min_severity ?? 'warning',
    group_by: (old?.group_by ?? ['alertname']).join(', '),
    group_wait: `${old?.group_wait ?? 30}s`,
    repeat_interval: old ? `${old.repeat_interval ?? 0}s` : '4h',
  })
  const isMail = form.receiver === 'email'
  const save = () => {
    const { name, url, password, ...fields } = form
    const spec = {
      ...fields,
      username: form.username || undefined,
      group_by: splitList(form.group_by),
      matchers: parseLabels(form.matchers),
      to: isMail ? splitList(form.to) : undefined,
      from: isMail ? form.from : undefined,
      group_wait: requiredDurationField('spec.group_wait', form.group_wait),
      repeat_interval: requiredDurationField('spec.repeat_interval', form.repeat_interval),
    }
    if (!route)
      return createObject('alert-route', project, name, {
        ...spec,
        url,
        password: password || undefined,
      })
    // An empty field keeps the stored secret.
    const secrets = { url: url || undefined, password: password || undefined }
    return patchSpec('alert-route', route, {
      ...resetUndefined(spec),
      ...secrets,
      matchers: replaceEntries(route.spec.matchers, spec.matchers),
    })
  }
  const receiver = isMail
    ? `--smtp URL --to ${shellQuote(splitList(form.to).join(','))} --from ${shellQuote(form.from)}`
    : `--${form.receiver} URL`
  return (
    <FormDialog
      title={route ? `Change route ${form.name}` : 'Create an alert route'}
      submit={route ? 'Save' : 'Create'}
      onSubmit={save}
      onClose={onClose}
      disabled={!route && (!form.name || !form.url)}
    >
      {(problem) => {
        const field = (key: keyof typeof form) =>
          bind(key, problem, key === 'name' ? 'meta.name' : `spec.${key}`)
        return (
          <>
            <div className="grid grid-cols-2 gap-4">
              {!route && <TextField label="Name" data-autofocus="" {...field('name')} />}
              <SelectField label="Receiver" options={RECEIVERS} {...field('receiver')} />
            </div>
            <TextField
              label="URL"
              placeholder={
                route
                  ? 'unchanged'
                  : RECEIVERS.find((each) => each.value === form.receiver)?.example
              }
              hint="It is stored encrypted and never shown again."
              {...field('url')}
            />
            <div className="grid grid-cols-2 gap-4">
              {isMail && <TextField label="Recipients" {...field('to')} />}
              {isMail && <TextField label="Sender" {...field('from')} />}
              <TextField label="User name" {...field('username')} />
              <TextField
                label={isMail ? 'Password' : 'Password or bearer token'}
                type="password"
                autoComplete="new-password"
                {...field('password')}
              />
              <TextField
                label="Labels to match"
                placeholder="team=storage"
                {...field('matchers')}
              />
              <SelectField
                label="Minimum severity"
                options={SEVERITIES}
                {...field('min_severity')}
              />
            </div>
            {form.receiver !== 'alertmanager' && (
              <div className="grid grid-cols-3 gap-4">
                <TextField label="Group by" {...field('group_by')} />
                <TextField label="Wait for more" {...field('group_wait')} />
                <TextField label="Repeat every" {...field('repeat_interval')} />
              </div>
            )}
            <CommandLine
              text={`novacron alert-route ${route ? 'set' : 'create'} ${shellQuote(form.name || 'NAME')} ${receiver}`}
            />
          </>
        )
      }}
    </FormDialog>
  )
}
