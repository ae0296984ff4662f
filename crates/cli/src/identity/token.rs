//! `novacron token …`: API tokens for scripts and contexts.

use clap::Subcommand;
use novacron_model::identity::token::{TokenPurpose, TokenSpec};
use novacron_model::request::NewToken;
use novacron_model::{Object, Seconds, Token};

use crate::args::{LabelArgs, draft, typed};
use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, text};
use crate::verbs::batch::BatchResult;
use crate::verbs::{ListArgs, list};
use crate::{output, prompt};

pub const NOUN: ResourceKind<Token> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Purpose", |token| text(&token.spec.purpose)),
    Column::new("User", |token| text(&token.spec.user.as_ref().map(|user| &user.name))),
    Column::new("Description", |token| text(&token.spec.description)),
    Column::detail("Role", |token| text(&token.spec.role)),
    Column::detail("Project", |token| text(&token.spec.project)),
    Column::new("Expires", |token| text(&token.spec.expires)),
    Column::new("By", |token| text(&token.meta.owner)),
    Column::AGE,
    Column::LABELS,
    Column::UID,
]);

#[derive(Debug, Clone, Subcommand)]
pub enum TokenCommand {
    /// Create an API token and print its secret once
    Create {
        /// Name of the token
        #[arg(value_name = "TOKEN")]
        name: String,
        /// Description of the token
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// User whose permissions the token has [default: you]
        #[arg(long, value_name = "USER")]
        user: Option<String>,
        /// Lifetime of the token (12h, 30d) [default: until revoked]
        #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
        expires: Option<Seconds>,
        /// Limit the token to this role's permissions, even where its user has more
        #[arg(long, value_name = "ROLE")]
        role: Option<String>,
        /// Limit the token to this project
        #[arg(long, value_name = "NAME")]
        only_project: Option<String>,
        #[command(flatten)]
        labels: LabelArgs,
    },
    /// List tokens
    List {
        #[command(flatten)]
        list: ListArgs,
        /// Include browser sessions and sign-in links
        #[arg(long)]
        all: bool,
    },
    /// Show one token, without its secret
    Show {
        /// Name of the token
        #[arg(value_name = "TOKEN")]
        name: String,
    },
    /// Revoke tokens immediately
    Revoke {
        /// One or more names
        #[arg(required = true, value_name = "TOKEN")]
        names: Vec<String>,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

pub async fn run(session: &Session, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create { name, description, user, expires, role, only_project, labels } => {
            let mut spec = Partial::<TokenSpec>::new();
            spec.set_some(field!(description), description);
            spec.set_some(field!(role), role);
            spec.set_some(field!(project), only_project);
            spec.set_some(field!(user?.name), user);
            spec.set_some(field!(expires), expires.map(|life| now().plus(life)));

            let response = session.create(&NOUN, &draft(&name, &labels, &spec)).await?;
            if session.is_table() {
                output::note("save this secret now; it is not shown again:");
            }
            session.report(&field!(NewToken, secret).decode(&response.value)?, &response.value)
        }
        TokenCommand::List { list: args, all } => {
            let is_api = |token: &Object<Token>| token.spec.purpose == TokenPurpose::Api;
            list::list_matching(session, &NOUN, &args, (!all).then_some(is_api)).await
        }
        TokenCommand::Show { name } => session.show(&NOUN, &name).await,
        TokenCommand::Revoke { names, yes } => {
            prompt::confirm_on_terminal("Their clients lose access immediately. Revoke?", yes)?;
            revoke(session, &names).await
        }
    }
}

async fn revoke(session: &Session, names: &[String]) -> Result<()> {
    let mut batch = BatchResult::default();
    for name in names {
        let call = ApiRequest::delete(NOUN.path(&session.project, name));
        if let Some(response) = batch.take(session.client.call(call).await)? {
            session.report(&format!("{} revoked", NOUN.display_name(name)), &response.value)?;
        }
    }
    batch.end()
}
