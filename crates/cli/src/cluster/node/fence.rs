//! `node fence`: manual fencing, in which an operator confirms that a lost node is powered off.

use clap::Args;
use serde_json::json;

use super::NOUN;
use crate::client::ApiRequest;
use crate::failure::Result;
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
    let question = format!(
        "VMs of node \"{name}\" will restart elsewhere. If the node is still up, they will run \
         twice and corrupt their disks.\nIs the machine powered off?"
    );
    prompt::confirm(&question, args.yes)?;
    let path = NOUN.path(&session.project, name) + "/fence";
    let node = session.client.call(ApiRequest::post(path, &json!({}))).await?.value;
    let sentence = format!("{} is fenced; its VMs can start elsewhere", NOUN.display_name(name));
    session.report(&sentence, &node)
}
