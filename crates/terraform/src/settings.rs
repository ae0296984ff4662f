//! The settings of the provider block.

use std::path::Path;
use std::time::Duration;

use novacron_client::Client;
use novacron_client::contexts::Context;
use novacron_client::environment::{TOKEN_ENV, variable};
use novacron_client::failure::{Failure, Result};
use novacron_client::target::TargetOptions;
use serde_json::Value;

use crate::schema::{Attribute, Place, Presence, StringFormat, Type};
use crate::value::{self, is_unknown};

const DEFAULT_TIMEOUT: Duration = Duration::from_hours(1);

const SETTINGS: [(&str, StringFormat, &str); 7] = [
    (
        "context",
        StringFormat::Exact,
        "The CLI context. Defaults to `NOVACRON_CONTEXT`, then the current one.",
    ),
    (
        "data_dir",
        StringFormat::Exact,
        "The data directory of a daemon on this machine, instead of a context.",
    ),
    ("url", StringFormat::Exact, "`https://HOST[:PORT]` of a node, instead of a context."),
    ("token", StringFormat::Secret, "With `url`: the API token. Defaults to `NOVACRON_TOKEN`."),
    (
        "ca_certificate",
        StringFormat::Exact,
        "With `url`: the cluster's CA as PEM. Defaults to the system's CAs.",
    ),
    (
        "project",
        StringFormat::Exact,
        "The default project. Defaults to `NOVACRON_PROJECT`, then the context's.",
    ),
    (
        "timeout",
        StringFormat::Duration,
        "How long to wait for one task or address. Defaults to one hour.",
    ),
];

pub struct Settings {
    pub client: Client,
    pub project: String,
    pub timeout: Duration,
}

pub fn ty() -> Type {
    let attribute = |(name, spelling, description)| Attribute {
        presence: Presence::Setting,
        ..Attribute::new(name, Place::Field, Type::Text(spelling), description)
    };
    Type::Object(SETTINGS.map(attribute).into())
}

/// Reads the provider block, without connecting.
pub fn read(config: &Value) -> Result<Settings> {
    if let Some((name, ..)) = SETTINGS.iter().find(|(name, ..)| is_unknown(&config[name])) {
        return Err(Failure::usage(format!("the provider's `{name}` is not known yet"))
            .hint("apply what it depends on first, with -target"));
    }
    value::check(&ty(), "", config)?;

    let get = |name: &str| config[name].as_str();
    if ["context", "data_dir", "url"].into_iter().filter_map(get).count() > 1 {
        return Err(Failure::usage("set only one of `context`, `data_dir` and `url`"));
    }

    let data_dir = get("data_dir").map(Path::new);
    let options = TargetOptions { context: get("context"), data_dir, project: get("project") };
    let (client, project) = match get("url") {
        Some(url) => {
            let ca = get("ca_certificate").map(str::to_owned);
            let endpoint = Context { url: url.to_owned(), ca, ..Context::default() }.endpoint()?;
            let token = get("token").map(str::to_owned).or_else(|| variable(TOKEN_ENV));
            (Client::new(endpoint, token), options.project_or(None))
        }
        None if get("token").or(get("ca_certificate")).is_some() => {
            return Err(Failure::usage("`token` and `ca_certificate` need `url`"));
        }
        None => options.open()?,
    };

    let seconds =
        get("timeout").and_then(|text| StringFormat::Duration.stored(text).ok()?.as_u64());
    Ok(Settings { client, project, timeout: seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs) })
}
