//! `novacron security-group …`

use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::network::security_group::{RuleList, SecurityGroupSpec, SecurityRule};
use novacron_model::{Error, Object, SecurityGroup};
use tokio::time::{Instant, sleep};

use super::patch_spec;
use crate::args::typed;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, lines, text};
use crate::verbs::{Help, Resource, StandardCommand};

const APPLY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Resource for SecurityGroup {
    const HELP: Help = Help {
        placeholder: "GROUP",
        create: "Create a security group, a set of firewall rules for NICs",
        list: "List security groups",
        set: "Replace a security group's rules, or change its labels",
        delete: "Delete unused security groups",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::number("Ports", |group| text(&group.status.ports)),
        Column::list_only("Rules", summary),
        Column::detail("Rules", |group| lines(group.spec.rules.iter().map(ToString::to_string))),
        Column::detail("Not applied on", |group| {
            lines(group.status.pending_nodes.iter().map(ToString::to_string))
        }),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = RuleFlags;
    type Set = RuleFlags;

    fn create_spec(flags: &RuleFlags) -> Result<Partial<SecurityGroupSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &RuleFlags) -> Result<Partial<SecurityGroupSpec>> {
        let mut spec = Partial::<SecurityGroupSpec>::new();
        spec.set_nonempty(field!(rules), flatten(&flags.rules));
        Ok(spec)
    }
}

const NOUN: ResourceKind<SecurityGroup> = ResourceKind::new(SecurityGroup::COLUMNS);

#[derive(Debug, Clone, Args)]
pub struct RuleFlags {
    /// Traffic to allow (tcp:80,443, tcp:22:from=group:admin, udp:53:to=10.0.0.0/8); may be repeated
    #[arg(long = "allow", value_name = "RULE", value_parser = typed::<RuleList>)]
    rules: Vec<RuleList>,
}

/// Each rule once, in the given order.
fn flatten(lists: &[RuleList]) -> Vec<SecurityRule> {
    let mut rules = Vec::new();
    for rule in lists.iter().flat_map(|list| &list.0) {
        if !rules.contains(rule) {
            rules.push(rule.clone());
        }
    }
    rules
}

#[derive(Debug, Clone, Args)]
pub struct RuleArgs {
    /// Name of the security group
    #[arg(value_name = "GROUP")]
    name: String,
    /// Rules (tcp:80,443, tcp:22:from=group:admin, udp:53:to=10.0.0.0/8, icmp:8, gre)
    #[arg(value_name = "RULE", required = true, value_parser = typed::<RuleList>)]
    rules: Vec<RuleList>,
}

#[derive(Debug, Clone, Subcommand)]
pub enum SecurityGroupCommand {
    #[command(flatten)]
    Standard(Box<StandardCommand<SecurityGroup>>),
    /// Add rules to a security group
    Allow(RuleArgs),
    /// Remove rules from a security group; established connections continue
    Revoke(RuleArgs),
}

pub async fn run(session: &Session, command: SecurityGroupCommand) -> Result<()> {
    let (args, allow) = match command {
        SecurityGroupCommand::Standard(command) => return run_standard(session, *command).await,
        SecurityGroupCommand::Allow(args) => (args, true),
        SecurityGroupCommand::Revoke(args) => (args, false),
    };

    let stored = session.read(&NOUN, &args.name).await?;
    let group: Object<SecurityGroup> = decode(&stored)?;

    // The patch replaces the whole list. It stays JSON, because a rule that lost a field unknown to
    // this version might allow more traffic.
    let mut rules = field!(Object<SecurityGroup>, spec).partial(&stored).items(field!(rules));
    for rule in flatten(&args.rules) {
        let is_same = |other: &Partial<SecurityRule>| {
            decode::<SecurityRule>(other.as_json()).is_ok_and(|decoded| decoded == rule)
        };
        match (allow, rules.iter().any(is_same)) {
            (true, true) => {}
            (true, false) => rules.push(Partial::from_model(&rule)),
            (false, true) => rules.retain(|other| !is_same(other)),
            (false, false) => {
                let message = format!("{} has no rule {rule}", NOUN.display_name(&args.name));
                return Err(Failure::new(NOT_FOUND, message));
            }
        }
    }

    let spec = Partial::<SecurityGroupSpec>::new().with(field!(rules), rules);
    let changed = patch_spec(session, &NOUN, &group, spec).await?;
    wait_until_applied(session, &args.name).await?;
    session.report(&format!("{} changed", NOUN.display_name(&args.name)), &changed)
}

async fn run_standard(session: &Session, command: StandardCommand<SecurityGroup>) -> Result<()> {
    let changed = match &command {
        StandardCommand::Set { name, .. } | StandardCommand::Edit { name } => Some(name.clone()),
        _ => None,
    };
    command.run(session).await?;

    match changed {
        Some(name) => wait_until_applied(session, &name).await,
        None => Ok(()),
    }
}

/// Fails if a responding node with a NIC in the group does not apply its rules in time.
async fn wait_until_applied(session: &Session, name: &str) -> Result<()> {
    let deadline = Instant::now() + APPLY_TIMEOUT;
    loop {
        let group: Object<SecurityGroup> = decode(&session.read(&NOUN, name).await?)?;
        let Some(pending) = group.status.pending_nodes.first() else { return Ok(()) };

        let failure = group.status.failure(group.meta.generation);
        if failure.is_some() || Instant::now() > deadline {
            let cause = failure
                .unwrap_or_else(|| format!("node \"{pending}\" has not applied its rules yet"));
            let message = format!("{} was changed, but {cause}", NOUN.display_name(name));
            let hint = "the node keeps trying, and its NICs have the earlier rules until then";
            return Err(Error::unavailable(message).hint(hint).into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The first rules, and the number of further ones.
fn summary(group: &Object<SecurityGroup>) -> String {
    const SHOWN: usize = 2;
    let rules = &group.spec.rules;
    let mut parts: Vec<String> = rules.iter().take(SHOWN).map(ToString::to_string).collect();
    parts.extend((rules.len() > SHOWN).then(|| format!("+{}", rules.len() - SHOWN)));
    text(&parts)
}
