//! The flags of LDAP providers, and `provider test`.

use std::path::PathBuf;

use clap::Args;
use novacron_model::Seconds;
use novacron_model::identity::ldap::LdapSpec;
use novacron_model::identity::provider::{ProviderTest, ProviderTestRequest};
use serde_json::Value;

use super::NOUN;
use crate::args::typed;
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::{certificate_file, output, prompt};

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "LDAP options")]
pub struct LdapArgs {
    #[arg(help = "Servers, separated by commas and tried in order; ldap:// uses StartTLS")]
    #[arg(long = "url", value_name = "URL", value_delimiter = ',')]
    urls: Vec<String>,
    /// Entry under which users are searched, such as DC=corp,DC=example
    #[arg(long, value_name = "DN")]
    base: Option<String>,
    /// Account that searches: a DN, or user@realm in Active Directory [default: anonymous]
    #[arg(long, value_name = "USER")]
    bind_user: Option<String>,
    /// Prompt for the bind user's password; without a terminal, read it from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Trust the CA certificates in this PEM or DER file [default: the voters' CAs]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Trust only the certificate with this SHA-256 fingerprint
    #[arg(long, value_name = "HEX", conflicts_with = "ca")]
    fingerprint: Option<String>,
    #[arg(long, value_name = "NAME")]
    #[arg(help = "Attribute with the user name [default: sAMAccountName or uid]")]
    user_attribute: Option<String>,
    /// LDAP filter that users must match; an empty one removes it
    #[arg(long, value_name = "FILTER")]
    user_filter: Option<String>,
    /// Entry under which groups are searched [default: the domain, or the base]
    #[arg(long, value_name = "DN")]
    group_base: Option<String>,
    /// How often the accounts and groups of known users are checked [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    sync_interval: Option<Seconds>,
}

impl LdapArgs {
    /// The given settings as a merge patch.
    pub fn spec(&self) -> Result<Partial<LdapSpec>> {
        let mut spec = Partial::<LdapSpec>::new();
        if let Some(path) = &self.ca {
            spec.set(field!(ca), certificate_file::read_ca(path)?);
            spec.clear(field!(fingerprint));
        }
        if let Some(fingerprint) = &self.fingerprint {
            spec.clear(field!(ca));
            spec.set(field!(fingerprint), fingerprint);
        }

        let urls: Vec<_> = self.urls.iter().map(|url| url.trim().to_owned()).collect();
        spec.set_nonempty(field!(urls), urls);
        spec.set_some(field!(base), self.base.as_ref());
        spec.set_some(field!(sync_interval), self.sync_interval);
        spec.set_clearable(field!(user_attribute), self.user_attribute.as_deref());
        spec.set_clearable(field!(user_filter), self.user_filter.as_deref());
        spec.set_clearable(field!(group_base), self.group_base.as_deref());

        spec.set_clearable(field!(bind_user), self.bind_user.as_deref());
        if self.bind_user.as_deref() == Some("") {
            spec.clear(field!(bind_password));
        } else if self.password_stdin || self.bind_user.is_some() {
            spec.set(field!(bind_password), prompt::hidden("Password: ", "password")?);
        }
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct TestArgs {
    /// Name of the provider
    #[arg(value_name = "PROVIDER")]
    name: String,
    /// Also look up this directory user, with their groups and roles
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Also check that user's password; without a terminal, read it from stdin
    #[arg(long, requires = "user")]
    password_stdin: bool,
}

async fn request_test(session: &Session, name: &str, body: &ProviderTestRequest) -> Result<Value> {
    let path = format!("{}/test", NOUN.path("", name));
    Ok(session.client.call(ApiRequest::post(path, body)).await?.value)
}

pub async fn test(session: &Session, args: TestArgs) -> Result<()> {
    let mut body = ProviderTestRequest { user: args.user, password: None };
    if args.password_stdin {
        body.password = Some(prompt::hidden("Password: ", "password")?);
    }
    let response = request_test(session, &args.name, &body).await?;

    session.print(&response, |result: &ProviderTest| {
        let lines = result.steps.iter().map(|step| {
            let outcome = if step.passed { "ok" } else { "FAILED" };
            format!("{outcome:<6} {:<9} {}", step.name, one_line(&step.message))
        });
        lines.collect::<Vec<_>>().join("\n")
    })?;

    if decode::<ProviderTest>(&response)?.passed {
        return Ok(());
    }
    Err(Failure::failed(format!("the test of {} failed", NOUN.display_name(&args.name))))
}

/// Reports a wrong setting now rather than to the first user.
pub async fn warn_about_failures(session: &Session, name: &str) -> Result<()> {
    let response = request_test(session, name, &ProviderTestRequest::default()).await?;
    let result: ProviderTest = decode(&response)?;
    for step in result.steps.iter().filter(|step| !step.passed) {
        output::note(format!("warning: {}", one_line(&step.message)));
    }
    Ok(())
}
