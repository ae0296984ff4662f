//! The top-level commands for alerts, dashboards and traces.

use clap::Subcommand;

use super::{alert, alert_route, trace};
use crate::failure::Result;
use crate::session::Session;
use crate::verbs::StandardCommand;

#[derive(Debug, Clone, Subcommand)]
pub enum AlertingCommand {
    /// List and silence alerts
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// Manage the rules that raise alerts
    #[command(subcommand)]
    AlertRule(StandardCommand<novacron_model::AlertRule>),
    /// Manage where notifications of alerts are sent
    #[command(subcommand)]
    AlertRoute(alert_route::AlertRouteCommand),
    /// Manage silences, which suppress notifications of alerts
    #[command(subcommand)]
    Silence(StandardCommand<novacron_model::Silence>),
    /// Manage the saved dashboards of the web console
    #[command(subcommand)]
    Dashboard(StandardCommand<novacron_model::Dashboard>),
    /// Show where a task spent its time
    #[command(subcommand)]
    Trace(trace::TraceCommand),
}

pub async fn run(session: &Session, command: AlertingCommand) -> Result<()> {
    match command {
        AlertingCommand::Alert(command) => alert::run(session, command).await,
        AlertingCommand::AlertRule(command) => command.run(session).await,
        AlertingCommand::AlertRoute(command) => alert_route::run(session, command).await,
        AlertingCommand::Silence(command) => command.run(session).await,
        AlertingCommand::Dashboard(command) => command.run(session).await,
        AlertingCommand::Trace(command) => trace::run(session, command).await,
    }
}
