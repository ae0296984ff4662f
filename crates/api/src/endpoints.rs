//! The operations of the API, by topic. Each module defines its operations next to their handlers;
//! [`crate::operation`] explains how.

mod actions;
mod backup_files;
mod bulk_imports;
mod cluster;
mod consoles;
mod discovered;
pub(crate) mod events;
mod exec_stream;
mod exports;
mod guests;
mod ha;
mod history;
mod hosts;
mod import;
mod kinds;
mod logs;
mod metrics;
mod network_check;
pub(crate) mod objects;
mod placement;
mod predictions;
mod providers;
mod san;
mod search;
mod sessions;
pub(crate) mod system;
mod tiering;
mod traces;
mod traffic;
mod uploads;
mod usage;
mod watch;

use crate::operation::Operation;

pub(crate) fn operations() -> Vec<Operation> {
    let topics = [
        kinds::operations,
        actions::operations,
        cluster::operations,
        ha::operations,
        consoles::operations,
        discovered::operations,
        events::operations,
        exec_stream::operations,
        exports::operations,
        backup_files::operations,
        guests::operations,
        history::operations,
        hosts::operations,
        import::operations,
        bulk_imports::operations,
        logs::operations,
        metrics::operations,
        network_check::operations,
        placement::operations,
        predictions::operations,
        providers::operations,
        san::operations,
        search::operations,
        sessions::operations,
        system::operations,
        tiering::operations,
        traces::operations,
        traffic::operations,
        uploads::operations,
        usage::operations,
        watch::operations,
        crate::autoscaling::operations,
        crate::graphql::operations,
        crate::prometheus::operations,
    ];
    topics.iter().flat_map(|operations| operations()).collect()
}
