//! The pool contract, on a local disk of the nested test host.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::storage::pool::{PoolKind, PoolSpec, SanSettings, SanTransport};
use novacron_storage::san::{Assignment, Coordinator, Holder};
use uuid::Uuid;

use crate::storage::{lvm, pool_contract};

/// A cluster of one node.
struct OnlyNode;

#[async_trait]
impl Coordinator for OnlyNode {
    fn holder(&self) -> Holder {
        Holder { node: "a".to_owned(), boot_id: "1".to_owned() }
    }

    async fn lock(&self) -> Result<()> {
        Ok(())
    }

    async fn unlock(&self) -> Result<()> {
        Ok(())
    }

    fn owns_lock(&self) -> bool {
        false
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }

    fn is_gone(&self, _holder: &Holder) -> bool {
        false
    }

    fn assignment(&self, _volume: Uuid) -> Option<Assignment> {
        Some(Assignment::Owner)
    }

    fn is_busy(&self, _volume: Uuid) -> bool {
        false
    }
}

#[tokio::test]
async fn a_san_pool_keeps_the_contract() {
    if lvm::ran_with_disk("san::contract::a_san_pool_keeps_the_contract", "") {
        return;
    }
    let device = Some("/dev/vda".to_owned());
    let san = Some(SanSettings { transport: SanTransport::Device, device, ..Default::default() });
    let spec = PoolSpec { kind: PoolKind::San, shared: true, san, ..PoolSpec::default() };
    pool_contract::check_with(&spec, Some(Arc::new(OnlyNode))).await;
}
