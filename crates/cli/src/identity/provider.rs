//! `novacron provider …`: identity providers for SSO, and the roles mapped to their groups.

mod ldap;

use clap::{Args, Subcommand};
use http::header::IF_MATCH;
use novacron_model::identity::provider::{BeginSignIn, GroupRole, ProviderSpec};
use novacron_model::{Object, Provider};
use serde_json::json;

use crate::args::{LabelArgs, draft};
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::identity::grant;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};
use crate::{output, prompt};
use ldap::{LdapArgs, TestArgs};

const NOUN: ResourceKind<Provider> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Issuer", |provider| match &provider.spec.ldap {
        Some(ldap) => text(&ldap.urls),
        None => text(&provider.spec.issuer),
    }),
    Column::new("Organization", |provider| text(&provider.spec.organization)),
    Column::number("Users", |provider| text(&provider.status.users)),
    Column::AGE,
    Column::detail("Kind", |provider| text(&provider.spec.kind)),
    Column::detail("Redirect URI", |provider| text(&provider.status.redirect_uri)),
    Column::detail("Client", |provider| text(&provider.spec.client.id)),
    Column::detail("Device client", |provider| {
        text(&provider.spec.device_client.as_ref().map(|device_client| &device_client.id))
    }),
    Column::detail("Scopes", |provider| text(&provider.spec.scopes)),
    Column::detail("Groups claim", |provider| text(&provider.spec.groups_claim)),
    Column::detail("Base", |provider| text(&provider.spec.ldap.as_ref().map(|ldap| &ldap.base))),
    Column::detail("Bind user", |provider| {
        text(&provider.spec.ldap.as_ref().map(|ldap| &ldap.bind_user))
    }),
    Column::detail("User filter", |provider| {
        text(&provider.spec.ldap.as_ref().map(|ldap| &ldap.user_filter))
    }),
    Column::detail("Sync error", |provider| text(&provider.status.sync_error)),
    Column::detail("Roles", |provider| {
        let mappings: Vec<_> = provider.spec.roles.iter().map(format_mapping).collect();
        text(&mappings.join("; "))
    }),
    Column::LABELS,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum ProviderCommand {
    /// Add an SSO provider or an LDAP directory; map its groups to roles with `role grant --group`
    #[command(mut_arg("client_id", |id| id.required_unless_present("urls")))]
    #[command(mut_arg("urls", |urls| urls.required_if_eq("kind", "ldap")))]
    #[command(mut_arg("base", |base| base.required_if_eq("kind", "ldap")))]
    Create {
        /// Issuer URL (without /.well-known/openid-configuration), or the GitHub URL
        #[arg(long, value_name = "URL", required_unless_present = "urls")]
        issuer: Option<String>,
        /// Protocol of the provider
        #[arg(long, value_parser = ["oidc", "github", "ldap"], default_value = "oidc")]
        kind: String,
        /// Organization that its users join; the sign-in page then does not list the provider
        #[arg(long, value_name = "NAME")]
        organization: Option<String>,
        #[command(flatten)]
        provider: ProviderArgs,
    },
    /// List identity providers
    List(ListArgs),
    /// Show one provider and its group-to-role mappings
    Show {
        /// Name of the provider
        #[arg(value_name = "PROVIDER")]
        name: String,
    },
    /// Change a provider's settings or labels
    Set(ProviderArgs),
    /// Try each step of a sign-in, and explain it
    Test(TestArgs),
    /// Edit a provider in your text editor
    Edit {
        /// Name of the provider
        #[arg(value_name = "PROVIDER")]
        name: String,
    },
    /// Delete providers; --force also deletes their users
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct ProviderArgs {
    /// Name of the provider
    #[arg(value_name = "PROVIDER")]
    name: String,
    /// OAuth client ID under which NovaCron is registered with the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Prompt for the client secret; without a terminal, read it from stdin
    #[arg(long)]
    client_secret: bool,
    /// Client ID for `novacron login`, if the device flow needs a separate client
    #[arg(long, value_name = "ID")]
    device_client_id: Option<String>,
    /// Prompt for the device client's secret
    #[arg(long)]
    device_client_secret: bool,
    /// Scope to request in addition to openid, profile and email; may be repeated
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Claim that lists the user's groups [default: groups]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
    #[command(flatten)]
    ldap: LdapArgs,
}

impl ProviderArgs {
    /// Builds a spec with only the fields that were given.
    fn spec(&self) -> Result<Partial<ProviderSpec>> {
        let mut spec = Partial::<ProviderSpec>::new();
        spec.set_some(field!(client.id), self.client_id.as_ref());
        if self.client_secret {
            spec.set(field!(client.secret), prompt::hidden("Client secret: ", "secret")?);
        }

        spec.set_some(field!(device_client?.id), self.device_client_id.as_ref());
        if self.device_client_secret {
            let secret = prompt::hidden("Device client secret: ", "secret")?;
            spec.set(field!(device_client?.secret), secret);
        }

        spec.set_nonempty(field!(scopes), &self.scopes);
        spec.set_some(field!(groups_claim), self.groups_claim.as_ref());
        spec.set_nonempty(field!(ldap), self.ldap.spec()?);
        Ok(spec)
    }
}

pub async fn run(session: &Session, command: ProviderCommand) -> Result<()> {
    match command {
        ProviderCommand::Create { provider, issuer, kind, organization } => {
            let mut spec = provider.spec()?;
            spec.set(field!(kind), kind);
            spec.set_some(field!(issuer), issuer);
            spec.set_some(field!(organization), organization);
            create(session, &provider, &spec).await
        }
        ProviderCommand::List(args) => list::list(session, &NOUN, &args).await,
        ProviderCommand::Show { name } => session.show(&NOUN, &name).await,
        ProviderCommand::Set(args) => {
            let spec = args.spec()?;
            let changes_directory = spec.has(field!(ldap));
            set::set(session, &NOUN, &args.name, &args.labels, spec).await?;

            if changes_directory {
                ldap::warn_about_failures(session, &args.name).await?;
            }
            Ok(())
        }
        ProviderCommand::Test(args) => ldap::test(session, args).await,
        ProviderCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        ProviderCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

/// Creates the provider and starts a trial sign-in, so that a wrong issuer is reported now rather
/// than to the first user.
async fn create(
    session: &Session,
    args: &ProviderArgs,
    spec: &Partial<ProviderSpec>,
) -> Result<()> {
    let created = session.create(&NOUN, &draft(&args.name, &args.labels, spec)).await?.value;
    let display_name = NOUN.display_name(&args.name);
    if spec.has(field!(ldap)) {
        session.report(&format!("{display_name} created"), &created)?;
        return ldap::warn_about_failures(session, &args.name).await;
    }

    session.print(&created, |provider: &Object<Provider>| {
        let uri = text(&provider.status.redirect_uri);
        format!("{display_name} created; register this redirect URI there:\n{uri}")
    })?;

    let body = Partial::<BeginSignIn>::new().with(field!(provider), &args.name);
    let trial = ApiRequest::post("/v1/session/attempts", &body);
    if let Err(failure) = session.client.call(trial).await {
        output::note(format!("warning: {}", failure.message));
    }
    Ok(())
}

/// Grants a role to a provider's group (`granted`), or revokes it.
pub async fn assign(
    session: &Session,
    name: &str,
    role: &Partial<GroupRole>,
    granted: bool,
) -> Result<()> {
    let path = NOUN.path("", name);
    let read = session.client.call(ApiRequest::get(&path)).await?;

    // The patch replaces the whole list, so it stays JSON to keep unknown fields.
    let mut roles = field!(Object<Provider>, spec).partial(&read.value).items(field!(roles));
    if !granted && !roles.contains(role) {
        let message = format!(
            "group {} does not have role {} there",
            role.get(field!(group)),
            role.get(field!(role))
        );
        return Err(
            Failure::new(NOT_FOUND, message).hint(format!("see `novacron provider show {name}`"))
        );
    }
    roles.retain(|other| other != role);
    if granted {
        roles.push(role.clone());
    }

    let body = Partial::<Object<Provider>>::new().with(field!(spec.roles), roles);
    let call = ApiRequest::patch(path, &body);
    let response =
        session.client.call(call.header(IF_MATCH, read.etag.unwrap_or_default())).await?;

    let when = if granted { "from the next sign-in" } else { "(revoked)" };
    session.report(&format!("{} {when}", format_mapping(&decode(role.as_json())?)), &response.value)
}

/// `group "ops" is admin of project "team"`
fn format_mapping(mapping: &GroupRole) -> String {
    let scope = grant::format_scope(mapping.project.as_ref(), mapping.organization.as_ref());
    format!("group {} is {} of {scope}", json!(mapping.group), mapping.role)
}
