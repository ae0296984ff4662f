//! Serves this member's part of a support bundle.

use std::ffi::OsString;
use std::sync::Arc;

use novacron_cluster::service::NodeService;
use novacron_node_services::support::LocalReport;

use crate::config::HIDDEN;
use crate::server::Node;

/// Adds the route; there is no work to run.
pub fn register(node: &Node) -> Option<Arc<dyn NodeService>> {
    if let Err(error) = node.role.peer_services().add_route(local_report(node)) {
        tracing::warn!(%error, "support bundles will lack this node");
    }
    None
}

pub fn local_report(node: &Node) -> Arc<LocalReport> {
    let mut settings = node.config.redacted();
    // An administrator may have put a credential into a command.
    let host = &mut settings.host;
    let commands =
        [&mut host.update_command, &mut host.reboot_command, &mut host.power_off_command];
    commands.into_iter().flatten().for_each(|command| HIDDEN.clone_into(command));
    let headers = [&node.config.metrics.remote_headers, &node.config.tracing.headers];

    let mut doctor_arguments: Vec<OsString> =
        vec!["doctor".into(), "--data-dir".into(), node.data.path().into()];
    if let Some(file) = &node.config_file {
        doctor_arguments.extend(["--config".into(), file.into()]);
    }

    Arc::new(LocalReport {
        node: node.role.agent_deps().node.to_string(),
        settings: toml::to_string(&settings).unwrap_or_default(),
        secrets: headers.into_iter().flat_map(|headers| headers.values().cloned()).collect(),
        doctor_arguments,
        log: node.log.clone(),
    })
}
