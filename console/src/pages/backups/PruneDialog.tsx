// Shows which rule keeps each backup of a policy, and deletes the others.
import { useQuery } from '@tanstack/react-query'
import { request } from '../../api/client'
import { objectPath } from '../../api/kinds'
import { startVerb } from '../../api/objects'
import { projectOf } from '../../api/refs'
import type { BackupPolicy, PrunePreview } from '../../api/types'
import { CommandLine } from '../../components/Copy'
import { FormDialog } from '../../components/form/FormDialog'
import { count } from '../../components/format'
import { Loaded } from '../../components/Page'
import { Rows } from '../../components/table/Rows'

export function PruneDialog({ policy, onClose }: { policy: BackupPolicy; onClose: () => void }) {
  const { name, uid } = policy.meta
  const preview = useQuery({
    queryKey: ['prune-preview', uid],
    gcTime: 0,
    queryFn: ({ signal }) =>
      request<PrunePreview>(
        'POST',
        `${objectPath('backup-policy', projectOf(policy), name)}/preview-prune`,
        { body: {}, signal },
      ),
  })
  return (
    <FormDialog
      title={`Prune ${name}`}
      submit="Prune"
      danger
      disabled={!preview.data}
      onSubmit={() => startVerb('backup-policy', policy, 'prune', {})}
      onClose={onClose}
    >
      {() => (
        <>
          <Loaded query={preview} rows={2}>
            {({ backups }) => (
              <>
                <p>
                  This deletes {backups.filter(({ kept_by: rules }) => rules.length === 0).length}{' '}
                  of {count(backups.length, 'backup')}, and frees their space.
                </p>
                <Rows
                  label="Backups"
                  titles={['Backup', 'Kept by']}
                  rows={backups.map(({ backup, kept_by: rules }) => [
                    backup,
                    [
                      backup,
                      rules.join(', ') || <span className="text-bad">nothing; it is deleted</span>,
                    ],
                  ])}
                />
              </>
            )}
          </Loaded>
          <CommandLine text={`novacron backup policy prune ${name} --dry-run`} />
        </>
      )}
    </FormDialog>
  )
}
