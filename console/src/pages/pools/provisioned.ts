// Provisioned storage of a pool. The API reports only file system usage, so this sums the volume sizes.
import type { Pool, Volume } from '../../api/types'

/** In bytes. Thin-provisioned volumes can add up to more than the pool's capacity. */
export function provisionedBytes(pool: Pool, volumes: readonly Volume[]): number {
  return volumes.reduce((total, { spec }) => total + (spec.pool === pool.meta.name ? spec.size : 0), 0)
}
