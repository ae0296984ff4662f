//! Lets a migration converge although it carries the dirty bitmaps of large disks.
//!
//! QEMU sends the bitmaps during the downtime, and counts each bit as a pending byte: 16 MiB for a
//! TiB. Once the memory is sent, the stream idles, so the measured bandwidth falls until those bytes
//! never seem to fit. QEMU is therefore told the bandwidth, with an allowance for the bitmaps.

use std::time::Duration;

use novacron_model::Result;
use serde_json::{Value, json};

use crate::guest::Guest;
use crate::qmp::items;

/// Even an idle stream is fast enough for fewer bits.
const NEGLIGIBLE_BITS: u64 = 64 << 10;

impl Guest {
    /// Lets a migration switch over although large dirty bitmaps remain to be sent.
    ///
    /// QEMU overestimates the bitmaps by counting each bit as a pending byte, and underestimates
    /// the bandwidth once the stream is idle. This sets its downtime limit to `max_downtime`, and
    /// the bandwidth that it assumes to one at which those bytes fit.
    ///
    /// Call it when no memory remains to be sent. `info` is the result of `query-migrate`.
    pub(super) async fn allow_for_bitmaps(
        &self,
        info: &Value,
        max_downtime: Duration,
    ) -> Result<()> {
        let bits: u64 = self.block_nodes().await?.iter().map(bitmap_bits).sum();
        // So few bits fit into the downtime even at the bandwidth of an idle stream.
        if bits < NEGLIGIBLE_BITS {
            return Ok(());
        }

        // The bandwidth is the average of the transfer so far, in bytes per second.
        let sent_bytes = info["ram"]["transferred"].as_u64().unwrap_or(0);
        let elapsed_ms = info["total-time"].as_u64().unwrap_or(0).max(1);
        let bandwidth = sent_bytes * 1000 / elapsed_ms;
        let downtime_ms = crate::migration::millis(max_downtime).max(1);

        tracing::debug!(
            uid = %self.handle.uid,
            bits,
            downtime_ms,
            "allowing for dirty bitmaps in the downtime"
        );
        self.call("migrate-set-parameters", json!({"downtime-limit": downtime_ms})).await?;
        // At this additional rate, one byte for each bit is sent within the downtime.
        let bitmap_bandwidth = bits * 1000 / downtime_ms;
        self.set_switchover_bandwidth(bandwidth + bitmap_bandwidth).await;
        Ok(())
    }

    /// In bytes per second; 0 lets QEMU measure it. QEMU has this parameter since 8.2.
    pub(super) async fn set_switchover_bandwidth(&self, bandwidth: u64) {
        let parameters = json!({"avail-switchover-bandwidth": bandwidth});
        if let Err(error) = self.call("migrate-set-parameters", parameters).await {
            tracing::debug!(uid = %self.handle.uid, %error, "QEMU keeps measuring the bandwidth");
        }
    }
}

/// The bits of a block node's named bitmaps. Those of mirrors have no name and do not migrate.
fn bitmap_bits(node: &Value) -> u64 {
    let size = node["image"]["virtual-size"].as_u64().unwrap_or(0);
    let bitmaps = items(&node["dirty-bitmaps"]);
    let named = bitmaps.filter(|bitmap| bitmap["name"].is_string());
    named.filter_map(|bitmap| size.checked_div(bitmap["granularity"].as_u64()?)).sum()
}
