//! The operations of the API, by topic. Each module defines its operations next to their handlers;
//! [`crate::operation`] explains how.

mod actions;
mod cluster;
pub(crate) mod events;
mod ha;
mod history;
mod hosts;
mod kinds;
mod logs;
mod metrics;
pub(crate) mod objects;
mod predictions;
mod providers;
mod sessions;
pub(crate) mod system;
mod traces;
mod usage;
mod watch;

use crate::operation::Operation;
use crate::{backup, compute, network, storage};

pub(crate) fn operations() -> Vec<Operation> {
    let topics = [
        kinds::operations,
        actions::operations,
        cluster::operations,
        ha::operations,
        compute::consoles::operations,
        compute::discovered::operations,
        events::operations,
        compute::exec_stream::operations,
        storage::exports::operations,
        backup::files::operations,
        compute::guests::operations,
        history::operations,
        hosts::operations,
        compute::import::operations,
        compute::bulk_imports::operations,
        logs::operations,
        metrics::operations,
        network::check::operations,
        compute::placement::operations,
        predictions::operations,
        providers::operations,
        storage::san::operations,
        compute::search::operations,
        sessions::operations,
        system::operations,
        storage::tiering::operations,
        traces::operations,
        network::traffic::operations,
        storage::uploads::operations,
        usage::operations,
        watch::operations,
        crate::autoscaling::operations,
        crate::graphql::operations,
        crate::prometheus::operations,
    ];
    topics.iter().flat_map(|operations| operations()).collect()
}
