//! Image uploads, streamed to the importing node whole or in resumable parts. A local client may
//! pass an open file descriptor instead of the bytes.

use std::fs::File;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http_body::Body as _;
use novacron_control::index;
use novacron_model::storage::image::Uploaded;
use novacron_model::{Code, Error, Image, Object, Task};
use novacron_store::{Snapshot, object};

use crate::authz::requirements::Access::InProject;
use crate::endpoints::objects;
use crate::forward::Owner;
use crate::operation::{BYTES, Operation, Param, Schema};
use crate::problem::{ApiError, ApiResult};
use crate::rest::context::RequestContext;
use crate::rest::streams::request_stream;
use crate::server::fd_passing::ReceivedFd;

/// Where a part begins, as in the IETF's draft of resumable uploads.
pub const OFFSET: HeaderName = HeaderName::from_static("upload-offset");
/// Total size of the upload in bytes.
pub const LENGTH: HeaderName = HeaderName::from_static("upload-length");

/// Indicates that the request passes a file descriptor instead of a body.
pub const FROM: HeaderName = HeaderName::from_static("upload-from");
const DESCRIPTOR: &[u8] = b"descriptor";

const UPLOAD: &str = "Without `Upload-Offset` the body is the whole image, and an interrupted \
    upload is discarded. With it the upload is resumable: received data is kept for a day if the \
    connection breaks or the server restarts. `GET` returns the offset of the next part. A part \
    at offset 0 restarts the upload. With `Upload-From` there is no body: the client passes a \
    file descriptor over the unix socket (`SCM_RIGHTS`, with the first bytes of the request), the \
    node reads the file, and the response is sent when the import has ended. The checksum may \
    then be set after the image is ready, unless `spec.sha256` is given.";

pub(crate) fn operations() -> Vec<Operation> {
    let path = "/v1/projects/{project}/images/{name}/content";
    let bytes = |name, text| Param::integer(name, 0..=i64::MAX as u64, text).in_header();
    let from = "A file descriptor is passed over the unix socket.";
    let task = "The upload is complete; the task tracks the import.";

    vec![
        Operation::put(path, InProject("image:create"))
            .doc("images", "upload_image", "Uploads the content of an image.")
            .describe(UPLOAD)
            .param(bytes("Upload-Offset", "Offset of this part: the bytes received so far."))
            .param(bytes("Upload-Length", "Total size in bytes; required with `Upload-Offset`."))
            .param(Param::choice("Upload-From", &["descriptor"], from).in_header())
            .body(false, vec![(BYTES, Schema::Binary)])
            .forwarded_to(Owner::Image)
            .audited("image.upload")
            .problems(&[404, 409, 422, 501, 504, 507])
            .json_response(
                200,
                "The part was received; more are expected.",
                Schema::of::<Uploaded>(),
            )
            .json_response(202, task, Schema::object::<Task>())
            .served_by(upload),
        Operation::get(path, InProject("image:read"))
            .doc("images", "get_upload", "Shows the progress of an image upload.")
            .forwarded_to(Owner::Image)
            .problems(&[404, 409, 422])
            .json_response(200, "The upload's progress.", Schema::of::<Uploaded>())
            .with_header(("Upload-Offset", "The same number as `offset`."))
            .served_by(uploaded)
            .graphql_url_on(&Schema::object::<Image>()),
    ]
}

/// Receives an image as a file descriptor, as one part, or as the whole body.
async fn upload(
    call: RequestContext,
    passed_fd: Option<Extension<ReceivedFd>>,
    body: Body,
) -> ApiResult<Response> {
    let image = call.find::<Image>()?;

    if let Some(from) = call.headers.get(FROM) {
        let file = passed_file(from, passed_fd.and_then(|Extension(passed_fd)| passed_fd.take()))?;
        call.api.agents.upload_file(&image, file).await?;
        return accepted(&call, &image);
    }

    if let Some(offset) = byte_count_header(&call, &OFFSET)? {
        return upload_part(&call, &image, offset, body).await;
    }

    if body.is_end_stream() {
        let error = Error::new(Code::Invalid, "the request needs the image as its body");
        return Err(error.into());
    }
    let length = call.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
    call.api.agents.upload(&image, length, request_stream(body)).await?;
    accepted(&call, &image)
}

fn passed_file(from: &HeaderValue, passed_fd: Option<File>) -> ApiResult<File> {
    if from.as_bytes() != DESCRIPTOR {
        let error = Error::invalid("Upload-From", "the header must be `descriptor` or absent");
        return Err(ApiError::malformed(error));
    }
    passed_fd.ok_or_else(|| {
        let error = Error::invalid("Upload-From", "no open file came with the request");
        error.hint("pass a file descriptor over the unix socket, or send the content").into()
    })
}

/// Returns the upload's progress.
async fn uploaded(call: RequestContext) -> ApiResult<Response> {
    let uploaded = call.api.agents.uploaded(&call.find::<Image>()?).await?;
    Ok(progress(uploaded))
}

async fn upload_part(
    call: &RequestContext,
    image: &Object<Image>,
    offset: u64,
    body: Body,
) -> ApiResult<Response> {
    let total = byte_count_header(call, &LENGTH)?.ok_or_else(|| {
        let error = Error::invalid("Upload-Length", "a partial upload needs the total length");
        ApiError::malformed(error.hint("send Upload-Length with Upload-Offset"))
    })?;

    let uploaded = call.api.agents.upload_part(image, offset, total, request_stream(body)).await?;
    if uploaded.complete { accepted(call, image) } else { Ok(progress(uploaded)) }
}

fn progress(uploaded: Uploaded) -> Response {
    let no_store = (header::CACHE_CONTROL, "no-store".to_owned());
    let offset = (OFFSET, uploaded.offset.0.to_string());
    ([no_store, offset], Json(uploaded)).into_response()
}

fn accepted(call: &RequestContext, image: &Object<Image>) -> ApiResult<Response> {
    let task = import_task(&call.api.store.snapshot(), image)?;
    let rendered = objects::task(&call.api, call.project(), task.name())?;
    Ok(objects::object(StatusCode::ACCEPTED, &rendered))
}

fn byte_count_header(call: &RequestContext, name: &HeaderName) -> ApiResult<Option<u64>> {
    let Some(value) = call.headers.get(name) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    let field = if *name == OFFSET { "Upload-Offset" } else { "Upload-Length" };
    let bad = || ApiError::malformed(Error::invalid(field, "must be a number of bytes"));
    number.map(Some).ok_or_else(bad)
}

/// The newest task about an image: its import.
fn import_task(state: &Snapshot, image: &Object<Image>) -> ApiResult<Object<Task>> {
    let tasks = object::indexed::<Task>(state, index::TARGET, &image.meta.uid.to_string());
    let none = || Error::conflict(format!("image \"{}\" has no task any more", image.name()));
    Ok(tasks.into_iter().next_back().ok_or_else(none)?)
}
