//! Image transfer between members: an agent fetches an image that one of its VMs needs from another
//! agent.

use hyper::{Response, StatusCode};
use novacron_agent::AgentHandle;
use novacron_raft::transport::{Body, refuse, streamed};
use uuid::Uuid;

/// Path prefix for image downloads, followed by `POOL/UID`.
pub const IMAGES: &str = "/member/images/";

/// Streams the image `POOL/UID` to another member.
pub async fn give(agent: Option<&AgentHandle>, wanted: &str) -> Response<Body> {
    let parts = wanted.split_once('/');
    let wanted = parts.and_then(|(pool, image)| Some((pool, Uuid::parse_str(image).ok()?)));
    let (Some(agent), Some((pool, image))) = (agent, wanted) else {
        return refuse(StatusCode::NOT_FOUND, "this member has no images");
    };
    match agent.ship(pool, image).await {
        Ok(files) => Response::new(streamed(files)),
        Err(error) => refuse(StatusCode::NOT_FOUND, error.message),
    }
}
