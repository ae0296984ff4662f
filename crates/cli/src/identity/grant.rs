//! `novacron grant …`: RBAC role bindings. `novacron role grant` creates them.

use clap::Subcommand;
use novacron_model::{Grant, Name, Object, ProjectName};

use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, list};

pub const NOUN: ResourceKind<Grant> = ResourceKind::new(&[
    Column::new("User", |grant| text(&grant.spec.user.name)),
    Column::new("Role", |grant| text(&grant.spec.role)),
    Column::new("Scope", |grant| {
        format_scope(grant.spec.project.as_ref(), grant.spec.organization.as_ref())
    }),
    Column::new("By", |grant| text(&grant.meta.owner)),
    Column::AGE,
    Column::detail("Grant", |grant| text(&grant.meta.name)),
]);

/// Formats the scope of a grant: `project "team"`.
pub fn format_scope(project: Option<&ProjectName>, organization: Option<&Name>) -> String {
    match (project, organization) {
        (Some(name), _) => format!("project \"{name}\""),
        (None, Some(name)) => format!("organization \"{name}\""),
        (None, None) => "the whole system".to_owned(),
    }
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
            let filter =
                user.map(|user| move |grant: &Object<Grant>| grant.spec.user.name.as_str() == user);
            list::list_matching(session, &NOUN, &args, filter).await
        }
        GrantCommand::Show { name } => session.show(&NOUN, &name).await,
        GrantCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}
