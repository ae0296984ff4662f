//! Image transfer between members: an agent fetches an image that one of its VMs needs from another
//! agent.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use novacron_agent::AgentHandle;
use novacron_raft::transport::{Body, refuse, streamed};
use uuid::Uuid;

use crate::PeerCaller;
use crate::route::{Callers, Route};

/// The name of the route for image downloads.
pub const IMAGES: &str = "images";

/// Streams the image with the subpath `POOL/UID` to another member.
pub struct ImageRoute {
    pub agent: Arc<OnceLock<AgentHandle>>,
}

#[async_trait]
impl Route for ImageRoute {
    fn name(&self) -> &'static str {
        IMAGES
    }

    fn method(&self) -> Method {
        Method::GET
    }

    fn callers(&self) -> Callers {
        Callers::Members
    }

    async fn handle(&self, _caller: PeerCaller, subpath: &str, _body: Incoming) -> Response<Body> {
        let not_found = || refuse(StatusCode::NOT_FOUND, "this member has no images");
        let Some(agent) = self.agent.get() else { return not_found() };
        let Some((pool, image)) = subpath.split_once('/') else { return not_found() };
        let Ok(image) = Uuid::parse_str(image) else { return not_found() };

        match agent.send_image(pool, image).await {
            Ok(files) => Response::new(streamed(files)),
            Err(error) => refuse(StatusCode::NOT_FOUND, error.message),
        }
    }
}
