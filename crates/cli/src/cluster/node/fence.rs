//! `node fence`: manual fencing, in which an operator confirms that a lost node is powered off.

use clap::Args;
use novacron_model::cluster::node::NodeState;
use novacron_model::{Node, Object};

use super::NOUN;
use crate::client::ApiRequest;
use crate::failure::{CONFLICT, Failure, Result};
use crate::partial::field;
use crate::prompt;
use crate::session::Session;

#[derive(Debug, Clone, Args)]
pub struct FenceArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    name: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

pub async fn fence(session: &Session, args: &FenceArgs) -> Result<()> {
    let name = &args.name;
    if !args.yes {
        check_not_responding(session, name).await?;
    }

    let question = format!(
        "VMs of node \"{name}\" will restart elsewhere. If the node is still up, they will run \
         twice and corrupt their disks.\nIs the machine powered off?"
    );
    prompt::confirm(&question, args.yes)?;

    let path = NOUN.path(&session.project, name) + "/fence";
    let node = session.client.call(ApiRequest::post_empty(path)).await?.value;
    let sentence = format!("{} is fenced; its VMs can start elsewhere", NOUN.display_name(name));
    session.report(&sentence, &node)
}

/// Spares the user the question if the server would refuse anyway.
async fn check_not_responding(session: &Session, name: &str) -> Result<()> {
    let node = session.client.get(&NOUN.path(&session.project, name)).await?;
    let state = field!(Object<Node>, status.state).decode(&node);
    if !matches!(state, Ok(NodeState::Ready | NodeState::Maintenance)) {
        return Ok(());
    }

    let message = format!("{} is responding, so its machine is not off", NOUN.display_name(name));
    Err(Failure::new(CONFLICT, message)
        .hint(format!("to move VMs off a running node, use `novacron node drain {name}`")))
}
