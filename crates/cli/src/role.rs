//! `novacron role …`: what roles there are, and who is given one.

use clap::{Args, Subcommand};
use novacron_model::Role;
use serde_json::{Value, json};

use crate::args::{LabelArgs, draft, put};
use crate::client::Call;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::noun::Noun;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};
use crate::{grant, output, provider};

pub const NOUN: Noun = Noun::of::<Role>(&[
    Column::new("Name", |role, _| text(role, "/meta/name")),
    Column::new("Description", |role, _| text(role, "/spec/description")),
    Column::new("Permissions", |role, _| permissions(role, " ")),
    Column::new("Age", |role, now| age(role, "/meta/created", now)).right(),
    Column::detail("Labels", |role, _| labels(role)),
    Column::detail("Owner", |role, _| text(role, "/meta/owner")),
]);

fn permissions(role: &Value, between: &str) -> String {
    let listed = role["spec"]["permissions"].as_array().into_iter().flatten();
    let listed: Vec<&str> = listed.filter_map(Value::as_str).collect();
    if listed.is_empty() { "fixed".to_owned() } else { listed.join(between) }
}

#[derive(Debug, Clone, Subcommand)]
pub enum RoleCommand {
    /// Give a role to a user or a group, in the project in use unless said otherwise
    Grant(GrantArgs),
    /// Take a role back from a user or a group
    Revoke(GrantArgs),
    /// Create a role of your own
    Create {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
        /// What it permits (vm:start, vm:*, *:read); may be repeated
        #[arg(long = "permission", value_name = "KIND:VERB", required = true)]
        permissions: Vec<String>,
        /// What it is for
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List roles
    List(ListArgs),
    /// Show one role
    Show {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
    },
    /// Change what a role of your own permits
    Set {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
        /// All that it is to permit (vm:start, vm:*, *:read); may be repeated
        #[arg(long = "permission", value_name = "KIND:VERB")]
        permissions: Vec<String>,
        /// What it is for
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Change a role in your editor
    Edit {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
    },
    /// Delete roles that nobody has
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct GrantArgs {
    /// admin, operator, member, viewer, or one of your own
    #[arg(value_name = "ROLE")]
    role: String,
    /// Who gets it
    #[arg(long, value_name = "USER", required_unless_present = "group")]
    user: Option<String>,
    /// Everybody in this group of an identity provider; * for all whom it knows
    #[arg(long, value_name = "GROUP", conflicts_with = "user", requires = "provider")]
    group: Option<String>,
    /// Whose group that is
    #[arg(long, value_name = "PROVIDER", conflicts_with = "user")]
    provider: Option<String>,
    /// In all projects of an organization
    #[arg(long, value_name = "NAME", conflicts_with = "system")]
    organization: Option<String>,
    /// On the whole system
    #[arg(long)]
    system: bool,
}

impl GrantArgs {
    /// What the grant says.
    fn spec(&self, session: &Session) -> Value {
        let mut spec = json!({"role": self.role});
        put(&mut spec, "user", self.user.as_ref().map(|name| json!({"name": name})));
        put(&mut spec, "group", self.group.clone());
        put(&mut spec, "organization", self.organization.clone());
        if !self.system && self.organization.is_none() {
            spec["project"] = session.project.as_str().into();
        }
        spec
    }
}

pub async fn run(session: &Session, command: RoleCommand) -> Result<()> {
    match command {
        RoleCommand::Grant(ref args @ GrantArgs { provider: Some(ref name), .. }) => {
            provider::assign(session, name, &args.spec(session), true).await
        }
        RoleCommand::Revoke(ref args @ GrantArgs { provider: Some(ref name), .. }) => {
            provider::assign(session, name, &args.spec(session), false).await
        }
        RoleCommand::Grant(args) => {
            let draft = json!({"meta": {}, "spec": args.spec(session)});
            let answer = session.create(&grant::NOUN, &draft).await?;
            session.report(&format!("{} now", sentence(&answer.value)), &answer.value)
        }
        RoleCommand::Revoke(args) => revoke(session, &args).await,
        RoleCommand::Create { name, permissions, description, labels } => {
            let mut spec = json!({"permissions": permissions});
            put(&mut spec, "description", description);
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            session.report(&format!("{} created", NOUN.called(&name)), &answer.value)
        }
        RoleCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        RoleCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        RoleCommand::Set { name, permissions, description, labels } => {
            let mut spec = json!({});
            put(&mut spec, "description", description);
            if !permissions.is_empty() {
                spec["permissions"] = json!(permissions);
            }
            set::set(session, &NOUN, &name, &labels, spec).await
        }
        RoleCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        RoleCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

async fn revoke(session: &Session, args: &GrantArgs) -> Result<()> {
    let wanted = args.spec(session);
    let same = |grant: &Value| {
        let spec = &grant["spec"];
        let place = ["role", "organization", "project"].iter().all(|it| spec[*it] == wanted[*it]);
        place && spec["user"]["name"] == wanted["user"]["name"]
    };
    let all = ListArgs::default();
    let held = list::objects(session, &grant::NOUN.collection(""), &all, same).await?;
    let Some(first) = held.first() else {
        let message = format!(
            "user \"{}\" does not have role \"{}\" there",
            text(&wanted, "/user/name"),
            args.role
        );
        return Err(Failure::new(NOT_FOUND, message)
            .hint("`novacron grant list` shows who has which, and where"));
    };
    // It may have been given by hand and by a group.
    for grant in &held {
        session.client.call(Call::delete(grant::NOUN.path("", &text(grant, "/meta/name")))).await?;
        if let Some(name) = text(grant, "/meta/owner").strip_prefix("provider ") {
            output::note(format!(
                "a group of provider \"{name}\" gives it again at the next sign-in"
            ));
        }
    }
    if session.is_table() {
        return output::line(format!("{} no more", sentence(first)));
    }
    session.report("", first)
}

/// `user "ana" is member of project "team"`
fn sentence(grant: &Value) -> String {
    let (user, role) = (text(grant, "/spec/user/name"), text(grant, "/spec/role"));
    format!("user \"{user}\" is {role} of {}", grant::place(grant))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_told_in_a_sentence() {
        let grant = |place: Value| {
            let mut spec = json!({"role": "member", "user": {"name": "ana"}});
            for (field, name) in place.as_object().unwrap() {
                spec[field] = name.clone();
            }
            sentence(&json!({ "spec": spec }))
        };
        let project = grant(json!({"project": "acme:web"}));
        assert_eq!(project, "user \"ana\" is member of project \"acme:web\"");
        assert_eq!(grant(json!({})), "user \"ana\" is member of the whole system");
    }
}
