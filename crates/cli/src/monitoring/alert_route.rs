//! `novacron alert-route …`

use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::monitoring::alert::{AlertScope, Severity};
use novacron_model::monitoring::alert_route::{AlertReceiver, AlertRouteSpec};
use novacron_model::{AlertRoute, Object, Seconds};

use super::alert::{SCOPE_HELP, ScopeFlag, SeverityFlag, format_labels, label_map, label_pair};
use crate::args::typed;
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::{Failure, Result, TIMEOUT};
use crate::partial::{Partial, field};
use crate::prompt;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, duration, seconds, text};
use crate::verbs::{Help, Resource, StandardCommand};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A minute, which is longer than the server's time limit for a notification.
const POLLS: usize = 240;

#[derive(Debug, Clone, Subcommand)]
pub enum AlertRouteCommand {
    #[command(flatten)]
    Standard(Box<StandardCommand<AlertRoute>>),
    /// Send a test notification and wait for the result
    Test {
        /// Name of the alert route
        #[arg(value_name = "ROUTE")]
        name: String,
    },
}

impl Resource for AlertRoute {
    const HELP: Help = Help {
        placeholder: "ROUTE",
        create: "Send alerts to a webhook, Slack, e-mail or Alertmanager",
        list: "List alert routes",
        set: "Change an alert route",
        delete: "Delete alert routes",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Receiver", |route| text(&route.spec.receiver)),
        Column::new("Endpoint", |route| text(&route.status.endpoint)),
        Column::new("Scope", |route| text(&route.spec.scope)),
        Column::new("Last sent", |route| seconds(route.status.delivery.sent)),
        Column::below_row("Error", |route| text(&route.status.delivery.error)),
        Column::detail("To", |route| text(&route.spec.to)),
        Column::detail("Matches", |route| format_labels(&route.spec.matchers)),
        Column::detail("Minimum severity", |route| text(&route.spec.min_severity)),
        Column::detail("Group by", |route| text(&route.spec.group_by)),
        Column::detail("Group wait", |route| format_seconds(route.spec.group_wait)),
        Column::detail("Group interval", |route| format_seconds(route.spec.group_interval)),
        Column::detail("Repeat interval", |route| format_seconds(route.spec.repeat_interval)),
        Column::LABELS,
    ];
    type Create = RouteFlags;
    type Set = RouteFlags;

    fn create_spec(flags: &RouteFlags) -> Result<Partial<AlertRouteSpec>> {
        if flags.receiver().is_none() {
            return Err(Failure::usage("an alert route needs a receiver")
                .hint("give --webhook, --slack, --alertmanager, or --smtp with --to and --from"));
        }
        Self::set_spec(flags)
    }

    fn set_spec(flags: &RouteFlags) -> Result<Partial<AlertRouteSpec>> {
        let mut spec = Partial::<AlertRouteSpec>::new();
        if let Some((receiver, url)) = flags.receiver() {
            let url = if url == "-" { prompt::hidden("URL: ", "URL")? } else { url.to_owned() };
            spec.set(field!(receiver), receiver);
            spec.set(field!(url), url);
        }
        if flags.password {
            spec.set(field!(password), prompt::hidden("Password: ", "password")?);
        }
        spec.set_some(field!(username), flags.username.as_ref());
        spec.set_nonempty(field!(to), &flags.to);
        spec.set_some(field!(from), flags.from.as_ref());

        spec.set_some(field!(scope), flags.scope.map(AlertScope::from));
        spec.set_nonempty(field!(matchers), label_map(&flags.matchers));
        spec.set_some(field!(min_severity), flags.min_severity.map(Severity::from));

        spec.set_nonempty(field!(group_by), &flags.group_by);
        spec.set_some(field!(group_wait), flags.group_wait);
        spec.set_some(field!(group_interval), flags.group_interval);
        spec.set_some(field!(repeat_interval), flags.repeat_interval);
        spec.set_some(field!(skip_resolved), flags.skip_resolved);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct RouteFlags {
    /// Post JSON in Alertmanager's webhook format to this URL; `-` reads the URL from stdin
    #[arg(long, value_name = "URL", group = "receiver")]
    webhook: Option<String>,
    /// Post to this Slack-compatible incoming webhook; `-` reads the URL from stdin
    #[arg(long, value_name = "URL", group = "receiver")]
    slack: Option<String>,
    /// Forward alerts to the Alertmanager at this URL
    #[arg(long, value_name = "URL", group = "receiver")]
    alertmanager: Option<String>,
    /// Send e-mail through `smtp://HOST` (STARTTLS), `smtps://HOST` or `smtp+plain://HOST`
    #[arg(long, value_name = "URL", group = "receiver")]
    smtp: Option<String>,
    /// Recipient of e-mail; may be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Vec<String>,
    /// Sender of e-mail
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// User for SMTP or HTTP basic authentication
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Prompt for the password, or without --username for a bearer token; also reads stdin
    #[arg(long)]
    password: bool,
    /// Label that an alert must have; `*` matches any text; may be repeated
    #[arg(long = "match", value_name = "LABEL=VALUE", value_parser = label_pair)]
    matchers: Vec<(String, String)>,
    /// Lowest severity to send [default: warning]
    #[arg(long, value_enum)]
    min_severity: Option<SeverityFlag>,
    /// Labels whose equal values put alerts in one notification [default: alertname]
    #[arg(long, value_name = "LABEL", value_delimiter = ',')]
    group_by: Vec<String>,
    /// How long a new group waits for more alerts [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    group_wait: Option<Seconds>,
    /// Minimum time between notifications of a changed group [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    group_interval: Option<Seconds>,
    /// Time between notifications of an unchanged group [default: 4h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    repeat_interval: Option<Seconds>,
    /// Do not notify when an alert resolves
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    skip_resolved: Option<bool>,
    #[arg(long, value_enum, help = SCOPE_HELP)]
    scope: Option<ScopeFlag>,
}

impl RouteFlags {
    /// The kind of receiver and its URL.
    fn receiver(&self) -> Option<(AlertReceiver, &str)> {
        let all = [
            (AlertReceiver::Webhook, &self.webhook),
            (AlertReceiver::Slack, &self.slack),
            (AlertReceiver::Alertmanager, &self.alertmanager),
            (AlertReceiver::Email, &self.smtp),
        ];
        all.into_iter().find_map(|(receiver, url)| Some((receiver, url.as_deref()?)))
    }
}

fn format_seconds(value: Seconds) -> String {
    duration(value.0.saturating_mul(1000))
}

pub async fn run(session: &Session, command: AlertRouteCommand) -> Result<()> {
    match command {
        AlertRouteCommand::Standard(command) => (*command).run(session).await,
        AlertRouteCommand::Test { name } => test(session, &name).await,
    }
}

async fn test(session: &Session, name: &str) -> Result<()> {
    let noun = ResourceKind::new(AlertRoute::COLUMNS);
    let path = format!("{}/test", noun.path(&session.project, name));
    let response = session.client.call(ApiRequest::post_empty(path)).await?;
    let requested = decode::<Object<AlertRoute>>(&response.value)?.status.test;

    for _ in 0..POLLS {
        let current = session.read(&noun, name).await?;
        let delivery = decode::<Object<AlertRoute>>(&current)?.status.delivery;
        match delivery.error {
            _ if delivery.tested < requested => tokio::time::sleep(POLL_INTERVAL).await,
            Some(error) => return Err(Failure::failed(one_line(&error))),
            None => return session.report("the receiver accepted the test notification", &current),
        }
    }

    Err(Failure::new(TIMEOUT, "the test notification has not been sent yet")
        .hint(format!("see `novacron alert-route show {name}`")))
}
