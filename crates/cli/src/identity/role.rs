//! `novacron role …`: RBAC roles, and granting and revoking them.

use clap::{Args, Subcommand};
use novacron_model::Role;
use serde_json::{Value, json};

use crate::args::{LabelArgs, draft, put};
use crate::client::ApiRequest;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::identity::{grant, provider};
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, labels, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Role>(&[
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
    /// Grant a role to a user or group, by default in the current project
    Grant(GrantArgs),
    /// Revoke a role from a user or group
    Revoke(GrantArgs),
    /// Create a custom role
    Create {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
        /// Permission to include (vm:start, vm:*, *:read); may be repeated
        #[arg(long = "permission", value_name = "KIND:VERB", required = true)]
        permissions: Vec<String>,
        /// Description of the role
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
    /// Change a custom role's permissions, description or labels
    Set {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
        /// Replace the role's permissions (vm:start, vm:*, *:read); may be repeated
        #[arg(long = "permission", value_name = "KIND:VERB")]
        permissions: Vec<String>,
        /// Description of the role
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// Edit a role in your text editor
    Edit {
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
    },
    /// Delete roles that are not granted to anyone
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct GrantArgs {
    /// Name of the role: admin, operator, member, viewer, or a custom role
    #[arg(value_name = "ROLE")]
    role: String,
    /// Name of the user
    #[arg(long, value_name = "USER", required_unless_present = "group")]
    user: Option<String>,
    /// Identity provider group; * matches all of the provider's users
    #[arg(long, value_name = "GROUP", conflicts_with = "user", requires = "provider")]
    group: Option<String>,
    /// Identity provider that the group belongs to
    #[arg(long, value_name = "PROVIDER", conflicts_with = "user")]
    provider: Option<String>,
    /// Apply to all projects of this organization
    #[arg(long, value_name = "NAME", conflicts_with = "system")]
    organization: Option<String>,
    /// Apply to the whole system
    #[arg(long)]
    system: bool,
}

impl GrantArgs {
    /// Builds the grant's spec.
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
            session.report(&format!("{} now", format_grant(&answer.value)), &answer.value)
        }
        RoleCommand::Revoke(args) => revoke(session, &args).await,
        RoleCommand::Create { name, permissions, description, labels } => {
            let mut spec = json!({"permissions": permissions});
            put(&mut spec, "description", description);
            let answer = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            session.report(&format!("{} created", NOUN.display_name(&name)), &answer.value)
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
        return Err(Failure::new(NOT_FOUND, message).hint("`novacron grant list` lists all grants"));
    };
    // The role may have been granted both directly and through a group.
    for grant in &held {
        session
            .client
            .call(ApiRequest::delete(grant::NOUN.path("", &text(grant, "/meta/name"))))
            .await?;
        if let Some(name) = text(grant, "/meta/owner").strip_prefix("provider ") {
            output::note(format!(
                "a group of provider \"{name}\" grants it again at the next sign-in"
            ));
        }
    }
    if session.is_table() {
        return output::line(format!("{} (revoked)", format_grant(first)));
    }
    session.report("", first)
}

/// `user "ana" is member of project "team"`
fn format_grant(grant: &Value) -> String {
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
            format_grant(&json!({ "spec": spec }))
        };
        let project = grant(json!({"project": "acme:web"}));
        assert_eq!(project, "user \"ana\" is member of project \"acme:web\"");
        assert_eq!(grant(json!({})), "user \"ana\" is member of the whole system");
    }
}
