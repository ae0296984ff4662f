//! `novacron grant …`: RBAC role bindings. `novacron role grant` creates them.

use clap::Subcommand;
use novacron_model::Grant;
use serde_json::Value;

use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, age, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, list};

pub const NOUN: ResourceKind = ResourceKind::of::<Grant>(&[
    Column::new("User", |grant, _| text(grant, "/spec/user/name")),
    Column::new("Role", |grant, _| text(grant, "/spec/role")),
    Column::new("Scope", |grant, _| place(grant)),
    Column::new("By", |grant, _| text(grant, "/meta/owner")),
    Column::new("Age", |grant, now| age(grant, "/meta/created", now)).right(),
    Column::detail("Grant", |grant, _| text(grant, "/meta/name")),
]);

/// Formats the scope of a grant: `project "team"`.
pub fn place(grant: &Value) -> String {
    let named = ["project", "organization"].iter().find_map(|kind| {
        let name = grant["spec"][*kind].as_str()?;
        Some(format!("{kind} \"{name}\""))
    });
    named.unwrap_or_else(|| "the whole system".to_owned())
}

#[derive(Debug, Clone, Subcommand)]
pub enum GrantCommand {
    /// List grants with their user, role and scope
    List {
        #[command(flatten)]
        list: ListArgs,
        /// Show only the grants of this user
        #[arg(long, value_name = "USER")]
        user: Option<String>,
    },
    /// Show one grant
    Show {
        /// ID of the grant
        #[arg(value_name = "GRANT")]
        name: String,
    },
    /// Delete grants by ID; use `role revoke` to select by user and role
    Delete(DeleteArgs),
}

pub async fn run(session: &Session, command: GrantCommand) -> Result<()> {
    match command {
        GrantCommand::List { list: args, user } => {
            let of = |grant: &Value| {
                user.as_ref().is_none_or(|user| text(grant, "/spec/user/name") == *user)
            };
            list::list(session, &NOUN, &args, of).await
        }
        GrantCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        GrantCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}
