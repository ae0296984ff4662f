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
        let parts = subpath.split_once('/');
        let parts = parts.and_then(|(pool, image)| Some((pool, Uuid::parse_str(image).ok()?)));
        let (Some(agent), Some((pool, image))) = (self.agent.get(), parts) else {
            return refuse(StatusCode::NOT_FOUND, "this member has no images");
        };
        match agent.send_image(pool, image).await {
            Ok(files) => Response::new(streamed(files)),
            Err(error) => refuse(StatusCode::NOT_FOUND, error.message),
        }
    }
}
