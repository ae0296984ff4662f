//! `novacron tiering policy …`

use std::collections::BTreeMap;

use clap::{Args, Subcommand, ValueEnum};
use novacron_model::calendar::TimeOfDay;
use novacron_model::storage::tiering::{TieringPin, TieringPolicySpec, TieringWindow};
use novacron_model::{Bytes, Seconds, TieringPolicy};
use serde_json::Value;

use crate::args::{LabelArgs, WaitArgs, bandwidth, storage_size, typed};
use crate::client::now;
use crate::failure::{Failure, Result};
use crate::partial::{Field, Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, duration, lines, size, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set, standard};

// The values of `--unset`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Setting {
    Projects,
    HotCapacity,
    Bandwidth,
    Pins,
    Windows,
    ArchiveTo,
}

pub const NOUN: ResourceKind<TieringPolicy> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Mode", |policy| text(if policy.spec.apply { "apply" } else { "dry run" })),
    Column::new("Selects", |policy| selector(&policy.spec)),
    Column::detail("Projects", |policy| text(&policy.spec.projects)),
    Column::detail("Step", |policy| span(policy.spec.step)),
    Column::new("Watermarks", |policy| {
        format!("{}-{} %", policy.spec.low_watermark, policy.spec.high_watermark)
    }),
    Column::detail("Hot capacity", |policy| size(policy.spec.hot_capacity)),
    Column::detail("Minimum stay", |policy| span(policy.spec.min_stay)),
    Column::detail("Idle after", |policy| span(policy.spec.idle_after)),
    Column::number("Moved in 24h", |policy| size(policy.status.spent(now()))),
    Column::number("Budget", |policy| size(policy.spec.daily_budget)),
    Column::detail("Bandwidth", |policy| size(policy.spec.bandwidth)),
    Column::detail("Pins", |policy| {
        let pins = policy.spec.pins.iter();
        lines(pins.map(|pin| format!("{}:{}={}", text(&pin.tier), pin.label, pin.value)))
    }),
    Column::detail("Windows", |policy| {
        let windows = policy.spec.windows.iter();
        let zone = &policy.spec.time_zone;
        lines(windows.map(|window| format!("{}-{} {zone}", window.from, window.to)))
    }),
    Column::new("Archive", |policy| {
        let repository = policy.spec.archive_to.as_ref();
        let after = span(policy.spec.archive_after);
        text(&repository.map(|repository| format!("{repository} after {after}")))
    }),
    Column::AGE,
    Column::OWNER,
    Column::UID,
]);

pub(super) fn span(time: Seconds) -> String {
    duration(time.0.saturating_mul(1000))
}

fn selector(spec: &TieringPolicySpec) -> String {
    let pairs: Vec<_> = spec.selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { "all volumes".to_owned() } else { pairs.join(", ") }
}

#[derive(Debug, Clone, Subcommand)]
pub enum PolicyCommand {
    /// Create a policy that moves volumes between tiers; a dry run without --apply
    Create(PolicyArgs),
    /// List tiering policies
    List(ListArgs),
    /// Show one policy
    Show {
        /// Name of the policy
        policy: String,
    },
    /// Change a policy; its queued moves are skipped
    Set {
        #[command(flatten)]
        args: PolicyArgs,
        /// Reset a setting to its default; may be repeated
        #[arg(long, value_name = "SETTING")]
        unset: Vec<Setting>,
    },
    /// Edit a policy in your text editor
    Edit {
        /// Name of the policy
        policy: String,
    },
    /// Delete policies; their volumes stay where they are
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct PolicyArgs {
    /// Name of the policy
    policy: String,
    /// Select the volumes that have this label, or whose VM has it; KEY- drops it; may be repeated
    #[arg(long = "selector", visible_alias = "label", value_name = "KEY=VALUE", value_parser = selector_label)]
    selector: Vec<(String, Option<String>)>,
    /// Select only the volumes of these projects [default: all projects]
    #[arg(long, value_name = "PROJECTS", value_delimiter = ',')]
    projects: Vec<String>,
    /// Run the planned moves [default: false]
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    apply: Option<bool>,
    /// Resolution of the I/O history, and time between plans [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    step: Option<Seconds>,
    /// Promote until a pool is this full [default: 75]
    #[arg(long, value_name = "PERCENT")]
    low_watermark: Option<u32>,
    /// Demote when a pool is fuller than this [default: 85]
    #[arg(long, value_name = "PERCENT")]
    high_watermark: Option<u32>,
    /// Space of each hot pool for this policy's volumes [default: the whole pool]
    #[arg(long, value_name = "SIZE", value_parser = storage_size)]
    hot_capacity: Option<Bytes>,
    /// Time that a volume stays after a move [default: 2h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    min_stay: Option<Seconds>,
    /// Demote a volume without I/O for this long; 0 for never [default: 3d]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    idle_after: Option<Seconds>,
    /// Data that may move within 24 hours [default: 1TiB]
    #[arg(long, value_name = "SIZE", value_parser = storage_size)]
    daily_budget: Option<Bytes>,
    /// Limit per second for a move between pools, such as 100MiB
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    bandwidth: Option<Bytes>,
    /// Keep the volumes with a label on a tier, such as hot:app=db; may be repeated
    #[arg(long = "pin", value_name = "TIER:KEY=VALUE", value_parser = pin)]
    pins: Vec<TieringPin>,
    /// Start moves only within this daily period, such as 22:00-06:00; may be repeated
    #[arg(long = "window", value_name = "FROM-TO", value_parser = window)]
    windows: Vec<TieringWindow>,
    /// IANA time zone of the windows, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Archive detached volumes and those of stopped VMs in this backup repository
    #[arg(long, value_name = "REPOSITORY")]
    archive_to: Option<String>,
    /// Time without use before a volume is archived [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    archive_after: Option<Seconds>,
}

fn selector_label(text: &str) -> Result<(String, Option<String>), String> {
    match (text.split_once('='), text.strip_suffix('-')) {
        (Some((key, value)), _) => Ok((key.to_owned(), Some(value.to_owned()))),
        (None, Some(key)) => Ok((key.to_owned(), None)),
        (None, None) => Err("write KEY=VALUE".to_owned()),
    }
}

fn pin(text: &str) -> Result<TieringPin, String> {
    let parsed = text.split_once(':').and_then(|(tier, label)| {
        let (label, value) = label.split_once('=')?;
        let tier = serde_json::from_value(Value::from(tier)).ok()?;
        Some(TieringPin { label: label.to_owned(), value: value.to_owned(), tier })
    });
    parsed.ok_or_else(|| "write hot, warm or cold and a label, such as hot:app=db".to_owned())
}

fn window(text: &str) -> Result<TieringWindow, String> {
    let time = |text: &str| format!("{text:0>5}").parse::<TimeOfDay>().ok();
    let parsed = text.split_once('-').and_then(|(from, to)| time(from).zip(time(to)));
    let (from, to) = parsed.ok_or("write two times of day, such as 22:00-06:00")?;
    Ok(TieringWindow { from, to })
}

impl PolicyArgs {
    /// The given flags, as a spec or as a merge patch of one.
    fn spec(&self) -> Partial<TieringPolicySpec> {
        let mut spec = Partial::<TieringPolicySpec>::new();
        let selector: BTreeMap<String, Option<String>> = self.selector.iter().cloned().collect();
        spec.set_nonempty(field!(selector), selector);
        spec.set_nonempty(field!(projects), &self.projects);
        spec.set_some(field!(apply), self.apply);

        spec.set_some(field!(step), self.step);
        spec.set_some(field!(low_watermark), self.low_watermark);
        spec.set_some(field!(high_watermark), self.high_watermark);
        spec.set_some(field!(hot_capacity), self.hot_capacity);
        spec.set_some(field!(min_stay), self.min_stay);
        spec.set_some(field!(idle_after), self.idle_after);
        spec.set_nonempty(field!(pins), &self.pins);

        spec.set_some(field!(daily_budget), self.daily_budget);
        spec.set_some(field!(bandwidth), self.bandwidth);
        spec.set_nonempty(field!(windows), &self.windows);
        spec.set_some(field!(time_zone), self.time_zone.as_ref());

        spec.set_some(field!(archive_to), self.archive_to.as_ref());
        spec.set_some(field!(archive_after), self.archive_after);
        spec
    }

    /// The spec of a new policy, whose selector has no label to drop.
    fn new_spec(&self) -> Result<Partial<TieringPolicySpec>> {
        if let Some((key, _)) = self.selector.iter().find(|(_, value)| value.is_none()) {
            let message = format!("--label {key}- drops a label, but a new policy has none");
            return Err(Failure::usage(message).hint("write --label KEY=VALUE"));
        }
        Ok(self.spec())
    }

    /// The merge patch that also resets the settings in `unset`.
    fn patch(&self, unset: &[Setting]) -> Result<Partial<TieringPolicySpec>> {
        let mut patch = self.spec();
        for setting in unset {
            match setting {
                Setting::Projects => reset(&mut patch, field!(TieringPolicySpec, projects))?,
                Setting::HotCapacity => reset(&mut patch, field!(TieringPolicySpec, hot_capacity))?,
                Setting::Bandwidth => reset(&mut patch, field!(TieringPolicySpec, bandwidth))?,
                Setting::Pins => reset(&mut patch, field!(TieringPolicySpec, pins))?,
                Setting::Windows => reset(&mut patch, field!(TieringPolicySpec, windows))?,
                Setting::ArchiveTo => reset(&mut patch, field!(TieringPolicySpec, archive_to))?,
            }
        }
        Ok(patch)
    }
}

/// Clears a field for `--unset`. Fails if another flag has set it.
fn reset<F>(
    patch: &mut Partial<TieringPolicySpec>,
    field: Field<TieringPolicySpec, F>,
) -> Result<()> {
    if patch.has(field) {
        let setting = field.name().replace('_', "-");
        return Err(Failure::usage(format!("{setting} is both set and reset"))
            .hint(format!("a new value replaces the old one; omit --unset {setting}")));
    }
    patch.clear(field);
    Ok(())
}

pub async fn run(session: &Session, command: PolicyCommand) -> Result<()> {
    let no_labels = LabelArgs::default();
    match command {
        PolicyCommand::Create(args) => {
            let spec = args.new_spec()?;
            let wait = WaitArgs::default();
            standard::create(session, &NOUN, &args.policy, &no_labels, &spec, &wait).await
        }
        PolicyCommand::List(args) => list::list(session, &NOUN, &args).await,
        PolicyCommand::Show { policy } => session.show(&NOUN, &policy).await,
        PolicyCommand::Set { args, unset } => {
            let patch = args.patch(&unset)?;
            set::set(session, &NOUN, &args.policy, &no_labels, patch).await
        }
        PolicyCommand::Edit { policy } => edit::edit(session, &NOUN, &policy).await,
        PolicyCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct SetCommand {
        #[command(flatten)]
        args: PolicyArgs,
    }

    #[test]
    fn a_setting_cannot_be_both_set_and_reset() {
        let args = SetCommand::parse_from(["set", "auto", "--hot-capacity", "1GiB"]).args;
        let failure = args.patch(&[Setting::HotCapacity]).unwrap_err();
        assert_eq!(failure.message, "hot-capacity is both set and reset");
        assert_eq!(args.patch(&[Setting::Pins]).unwrap().as_json().get("pins"), Some(&Value::Null));
    }

    #[test]
    fn a_new_policy_cannot_drop_a_label() {
        let args = SetCommand::parse_from(["create", "auto", "--label", "a-"]).args;
        assert!(args.new_spec().unwrap_err().message.contains("a new policy has none"));
        assert_eq!(args.patch(&[]).unwrap().as_json()["selector"], json!({"a": null}));
    }
}
