//! `novacron user …`: user accounts and service accounts.

use clap::{Args, Subcommand};
use novacron_model::identity::session::{ResetPassword, SignInLink};
use novacron_model::identity::user::{UserKind, UserSpec};
use novacron_model::{Object, Time, User};
use serde_json::Value;

use crate::args::{LabelArgs, draft};
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::Result;
use crate::output;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind<User> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Full name", |user| text(&user.spec.full_name)),
    Column::new("Kind", |user| text(&user.spec.kind)),
    Column::timed("State", state),
    Column::new("2FA", |user| text(&user.status.second_factor.is_some())),
    Column::elapsed("Last sign-in", |user| Some(user.status.sign_in.as_ref()?.at)),
    Column::AGE,
    Column::detail("Organization", |user| text(&user.spec.organization)),
    Column::detail("Provider", |user| {
        text(&user.status.identity.as_ref().map(|identity| &identity.provider))
    }),
    Column::detail("Blocked", |user| {
        text(&user.status.identity.as_ref().map(|identity| &identity.blocked_reason))
    }),
    Column::detail("E-mail", |user| text(&user.spec.email)),
    Column::LABELS,
    Column::OWNER,
    Column::UID,
]);

/// The account state: whether the user can sign in and, if not, why.
fn state(user: &Object<User>, now: Time) -> String {
    if user.spec.disabled {
        "disabled".to_owned()
    } else if let Some(lock) = user.status.lock.as_ref().filter(|lock| lock.until > now) {
        format!("locked until {}", lock.until)
    } else if let Some(identity) = &user.status.identity {
        let blocked = if identity.blocked_reason.is_some() { "blocked " } else { "" };
        format!("{blocked}by {}", identity.provider)
    } else if user.spec.kind == UserKind::Person && user.status.password.is_none() {
        "invited".to_owned()
    } else {
        "enabled".to_owned()
    }
}

#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// Create a user and print an invitation link for setting a password
    Create {
        /// User name for signing in
        #[arg(value_name = "USER")]
        name: String,
        /// Create a service account, which uses tokens and cannot sign in
        #[arg(long)]
        service: bool,
        /// Organization whose administrators manage the user [default: none, system administrators]
        #[arg(long, value_name = "NAME")]
        organization: Option<String>,
        #[command(flatten)]
        person: PersonArgs,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List users
    List(ListArgs),
    /// Show one user
    Show {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Change a user's details, or disable the account
    Set {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: String,
        #[command(flatten)]
        person: PersonArgs,
        /// Disable the account and sign out its sessions immediately
        #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
        disabled: Option<bool>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a user in your text editor
    Edit {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Delete users and their tokens; resources that they created are kept
    Delete(DeleteArgs),
    /// Invalidate a user's password and sessions and print a reset link
    ResetPassword {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: String,
        /// Also reset two-factor authentication (2FA)
        #[arg(long)]
        second_factor: bool,
    },
    /// Unlock an account that was locked after too many failed sign-ins
    Unlock {
        /// Name of the user
        #[arg(value_name = "USER")]
        name: String,
    },
}

#[derive(Debug, Clone, Args)]
pub struct PersonArgs {
    /// Full name of the user
    #[arg(long, value_name = "TEXT")]
    full_name: Option<String>,
    /// Email address of the user
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
}

impl PersonArgs {
    fn spec(self) -> Partial<UserSpec> {
        let mut spec = Partial::<UserSpec>::new();
        spec.set_some(field!(full_name), self.full_name);
        spec.set_some(field!(email), self.email);
        spec
    }
}

pub async fn run(session: &Session, command: UserCommand) -> Result<()> {
    match command {
        UserCommand::Create { name, service, organization, person, labels } => {
            let mut spec = person.spec();
            spec.set_some(field!(kind), service.then_some(UserKind::Service));
            spec.set_some(field!(organization), organization);

            let mut user = session.create(&NOUN, &draft(&name, &labels, &spec)).await?.value;
            let created = format!("{} created", NOUN.display_name(&name));
            if service {
                return session.report(&created, &user);
            }

            let link = invite(session, &name, false).await?;
            if session.is_table() {
                output::note(format!(
                    "{created}; set a password with this one-time link within three days:"
                ));
            }

            let url = decode::<SignInLink>(&link)?.url;
            user["invitation"] = link;
            output::value(session.format, &user, || url)
        }
        UserCommand::List(args) => list::list(session, &NOUN, &args).await,
        UserCommand::Show { name } => session.show(&NOUN, &name).await,
        UserCommand::Set { name, person, disabled, labels } => {
            let mut spec = person.spec();
            spec.set_some(field!(disabled), disabled);
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        UserCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        UserCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
        UserCommand::ResetPassword { name, second_factor } => {
            let link = invite(session, &name, second_factor).await?;
            if session.is_table() {
                let has_code =
                    field!(SignInLink, url).decode(&link).is_ok_and(|url| url.contains('#'));
                output::note(if has_code {
                    "set a password with this one-time link within three days:"
                } else {
                    "the second factor was removed; sign in with the directory's password:"
                });
            }
            session.print(&link, |link: &SignInLink| link.url.clone())
        }
        UserCommand::Unlock { name } => {
            let path = format!("{}/unlock", NOUN.path(&session.project, &name));
            let user = session.client.call(ApiRequest::post_empty(path)).await?.value;
            session.report(&format!("{} unlocked", NOUN.display_name(&name)), &user)
        }
    }
}

/// Creates a one-time link for setting the user's password.
async fn invite(session: &Session, name: &str, second_factor: bool) -> Result<Value> {
    let path = format!("{}/reset-password", NOUN.path(&session.project, name));
    let body = ResetPassword { second_factor };
    Ok(session.client.call(ApiRequest::post(path, &body)).await?.value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn user_state_shows_why_sign_in_is_blocked() {
        let user = |spec: Value, status: Value| fixture(json!({"spec": spec, "status": status}));
        let now = Time(0);
        let open = json!({"password": "1970-01-01T00:00:00Z"});
        let person = json!({"kind": "person"});
        assert_eq!(state(&user(person.clone(), open.clone()), now), "enabled");
        assert_eq!(state(&user(person.clone(), json!({})), now), "invited");
        assert_eq!(state(&user(json!({"kind": "service"}), json!({})), now), "enabled");
        assert_eq!(state(&user(json!({"disabled": true}), open), now), "disabled");
        let lock = json!({"lock": {"failures": 5, "until": "1970-01-01T00:00:09Z"}});
        assert_eq!(state(&user(person, lock), now), "locked until 1970-01-01T00:00:09Z");
    }
}
