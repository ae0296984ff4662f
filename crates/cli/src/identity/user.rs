//! `novacron user …`: user accounts and service accounts.

use clap::{Args, Subcommand};
use novacron_model::{Time, User};
use serde_json::{Value, json};

use crate::args::{LabelArgs, draft, put};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<User>(&[
    Column::new("Name", |user, _| text(user, "/meta/name")),
    Column::new("Full name", |user, _| text(user, "/spec/full_name")),
    Column::new("Kind", |user, _| text(user, "/spec/kind")),
    Column::new("State", state),
    Column::new("2FA", |user, _| second_factor(user).to_owned()),
    Column::new("Last sign-in", |user, now| age(user, "/status/sign_in/at", now)).right(),
    Column::new("Age", |user, now| age(user, "/meta/created", now)).right(),
    Column::detail("Organization", |user, _| text(user, "/spec/organization")),
    Column::detail("Provider", |user, _| text(user, "/status/identity/provider")),
    Column::detail("E-mail", |user, _| text(user, "/spec/email")),
    Column::detail("Labels", |user, _| labels(user)),
    Column::detail("Owner", |user, _| text(user, "/meta/owner")),
    Column::detail("UID", |user, _| text(user, "/meta/uid")),
]);

/// The account state: whether the user can sign in and, if not, why.
fn state(user: &Value, now: Time) -> String {
    let until = text(user, "/status/lock/until");
    if user["spec"]["disabled"] == true {
        "disabled".to_owned()
    } else if until.parse::<Time>().is_ok_and(|until| until > now) {
        format!("locked until {until}")
    } else if let Some(provider) = user["status"]["identity"]["provider"].as_str() {
        format!("by {provider}")
    } else if user["spec"]["kind"] == "person" && user["status"]["password"].is_null() {
        "invited".to_owned()
    } else {
        "enabled".to_owned()
    }
}

fn second_factor(user: &Value) -> &'static str {
    if user["status"]["second_factor"].is_null() { "no" } else { "yes" }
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
    fn spec(self) -> Value {
        let mut spec = json!({});
        put(&mut spec, "full_name", self.full_name);
        put(&mut spec, "email", self.email);
        spec
    }
}

pub async fn run(session: &Session, command: UserCommand) -> Result<()> {
    match command {
        UserCommand::Create { name, service, organization, person, labels } => {
            let mut spec = person.spec();
            put(&mut spec, "kind", service.then_some("service"));
            put(&mut spec, "organization", organization);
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
            let url = text(&link, "/url");
            user["invitation"] = link;
            output::value(session.format, &user, || url)
        }
        UserCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        UserCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        UserCommand::Set { name, person, disabled, labels } => {
            let mut spec = person.spec();
            put(&mut spec, "disabled", disabled);
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        UserCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        UserCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
        UserCommand::ResetPassword { name, second_factor } => {
            let link = invite(session, &name, second_factor).await?;
            if session.is_table() {
                output::note("set a password with this one-time link within three days:");
            }
            output::value(session.format, &link, || text(&link, "/url"))
        }
        UserCommand::Unlock { name } => {
            let path = format!("{}/unlock", NOUN.path(&session.project, &name));
            let user = session.client.call(ApiRequest::post(path, &json!({}))).await?.value;
            session.report(&format!("{} unlocked", NOUN.display_name(&name)), &user)
        }
    }
}

/// Creates a one-time link for setting the user's password.
async fn invite(session: &Session, name: &str, second_factor: bool) -> Result<Value> {
    let path = format!("{}/reset-password", NOUN.path(&session.project, name));
    let body = json!({"second_factor": second_factor});
    Ok(session.client.call(ApiRequest::post(path, &body)).await?.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_users_says_who_cannot_come_in() {
        let user = |spec: Value, status: Value| json!({"spec": spec, "status": status});
        let (now, open) = (Time(0), json!({"password": "1970-01-01T00:00:00Z"}));
        let person = json!({"kind": "person"});
        assert_eq!(state(&user(person.clone(), open.clone()), now), "enabled");
        assert_eq!(state(&user(person.clone(), json!({})), now), "invited");
        assert_eq!(state(&user(json!({"kind": "service"}), json!({})), now), "enabled");
        assert_eq!(state(&user(json!({"disabled": true}), open), now), "disabled");
        let lock = json!({"lock": {"until": "1970-01-01T00:00:09Z"}});
        assert_eq!(state(&user(person, lock), now), "locked until 1970-01-01T00:00:09Z");
    }
}
