//! `rename`: changes an object's name. The server updates every reference to it.

use clap::{Args, Subcommand};
use novacron_model::Kind;
use novacron_model::request::RenameRequest;

use super::{Resource, StandardCommand};
use crate::client::ApiRequest;
use crate::decode::object_name;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;

#[derive(Debug, Clone, Args)]
pub struct RenameArgs {
    /// Current name
    pub name: String,
    /// New name
    pub new_name: String,
}

// The standard verbs and `rename`.
#[derive(Debug, Clone, Subcommand)]
pub enum RenamableCommand<K: Resource> {
    #[command(flatten)]
    Standard(Box<StandardCommand<K>>),
    #[command(about = format!("Rename a {} that no VM uses", K::KIND))]
    Rename(RenameArgs),
}

impl<K: Resource> RenamableCommand<K> {
    pub(crate) async fn run(self, session: &Session) -> Result<()> {
        match self {
            Self::Standard(command) => command.run(session).await,
            Self::Rename(args) => rename(session, &ResourceKind::new(K::COLUMNS), &args).await,
        }
    }
}

pub async fn rename<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &RenameArgs,
) -> Result<()> {
    let path = noun.path(&session.project, &args.name) + "/rename";
    let body = Partial::<RenameRequest>::new().with(field!(name), &args.new_name);
    let renamed = session.client.call(ApiRequest::post(path, &body)).await?.value;

    let new_name = object_name(&renamed).unwrap_or(&args.new_name);
    let sentence = format!("{} renamed to \"{new_name}\"", noun.display_name(&args.name));
    session.report(&sentence, &renamed)
}
