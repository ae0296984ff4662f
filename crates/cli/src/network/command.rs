//! The verbs of `novacron network`, and the connectivity check.

use clap::{Args, Subcommand};
use novacron_model::Network;
use novacron_model::network::check::NetworkCheck;

use crate::client::path::query;
use crate::client::segment;
use crate::client::text::one_line;
use crate::failure::{Failure, Result};
use crate::partial::field;
use crate::session::Session;
use crate::verbs::{RenamableCommand, StandardCommand};

#[derive(Debug, Clone, Subcommand)]
pub enum NetworkCommand {
    #[command(flatten)]
    Standard(Box<RenamableCommand<Network>>),
    /// Show whether a connection passes and which rule decides; exits with 1 if it is blocked
    Check(CheckArgs),
}

#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// VM or IP address that opens the connection
    from: String,
    /// VM or IP address that it connects to
    to: String,
    /// Destination port
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Protocol [default: tcp with --port, otherwise icmp]
    #[arg(long, value_parser = ["tcp", "udp", "icmp"])]
    protocol: Option<String>,
    /// Another IP protocol (47 for GRE, 112 for VRRP)
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["protocol", "port", "icmp_type"])]
    protocol_number: Option<u8>,
    /// Type of ICMP or ICMPv6 [default: echo request]
    #[arg(long, value_name = "TYPE", conflicts_with = "port")]
    icmp_type: Option<u8>,
}

impl NetworkCommand {
    pub(crate) async fn run(self, session: &Session) -> Result<()> {
        match self {
            Self::Standard(command) => {
                let created = match &*command {
                    RenamableCommand::Standard(standard) => match &**standard {
                        StandardCommand::Create { name, wait, .. } if !wait.no_wait => {
                            Some(name.clone())
                        }
                        _ => None,
                    },
                    RenamableCommand::Rename(_) => None,
                };
                command.run(session).await?;
                if let Some(name) = created {
                    super::print_findings(session, &name).await;
                }
                Ok(())
            }
            Self::Check(args) => check(session, &args).await,
        }
    }
}

async fn check(session: &Session, args: &CheckArgs) -> Result<()> {
    let numbers = [
        ("port", args.port.map(|port| port.to_string())),
        ("protocol_number", args.protocol_number.map(|number| number.to_string())),
        ("icmp_type", args.icmp_type.map(|kind| kind.to_string())),
    ];
    let mut pairs = vec![("from", args.from.as_str()), ("to", args.to.as_str())];
    pairs.extend(numbers.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))));
    pairs.extend(args.protocol.as_deref().map(|protocol| ("protocol", protocol)));

    let path = format!("/v1/projects/{}/network-check{}", segment(&session.project), query(pairs));
    let result = session.client.get(&path).await?;
    session.print(&result, |check: &NetworkCheck| {
        let steps = check.steps.iter().map(|step| {
            let verdict = if step.passes { "ok" } else { "blocked" };
            one_line(&format!("  {:<8} {verdict:<8} {}", step.stage, step.reason))
        });
        std::iter::once(one_line(&check.summary)).chain(steps).collect::<Vec<_>>().join("\n")
    })?;

    let passes = field!(NetworkCheck, passes).equals(&result, true);
    if passes { Ok(()) } else { Err(Failure::failed("")) }
}
