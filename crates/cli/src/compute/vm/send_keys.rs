//! `send-keys`: presses keys on a guest's keyboard.

use clap::Args;
use novacron_model::compute::keys::SendKeysRequest;

use super::NOUN;
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::session::Session;

#[derive(Debug, Clone, Args)]
pub struct SendKeysArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Key combinations, pressed one after another (ctrl-alt-delete, f8, enter)
    #[arg(required = true)]
    keys: Vec<String>,
}

pub async fn send_keys(session: &Session, args: &SendKeysArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.name) + "/keys";
    let body = SendKeysRequest { keys: args.keys.clone() };
    let sent = session.client.call(ApiRequest::post(path, &body)).await?.value;
    session.report(&format!("keys sent to {}", NOUN.display_name(&args.name)), &sent)
}
