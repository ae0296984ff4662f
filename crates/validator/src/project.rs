//! Creates the temporary project, and the image that its guests boot.

use std::time::Duration;

use http::Method;
use http::header::CONTENT_TYPE;
use novacron_client::failure::Result;
use novacron_client::{ApiRequest, body};
use novacron_model::tenancy::sharing::{AcceptedShare, Sharing};
use novacron_model::{Image, Name, Project};
use serde_json::json;

use crate::Validator;
use crate::api::{CLUSTER, Wait, collection, decode, path};
use crate::report::Report;

/// The name of the guests' image in the temporary project.
pub const IMAGE: &str = "guest";
/// How long the new image may wait for a node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns whether guests can be started. If not, the report has the reason.
pub async fn prepare(validator: &Validator, report: &mut Report<'_>) -> Result<bool> {
    let spec = json!({"description": "Holds the test guests of a validation, which deletes it."});
    validator.api.create::<Project>(CLUSTER, &validator.draft(validator.project(), &spec)).await?;

    let (imported, remedy) = match &validator.spec().image {
        Some(image) => (copy_image(validator, image).await, "choose an image that is ready"),
        None => (
            upload_packaged_guest(validator).await,
            "install the package novacron-guest on a voter, or choose an image of your own",
        ),
    };

    if let Err(failure) = &imported {
        report.fail_with("guests", "the test guest cannot be imported", failure, remedy);
    }
    Ok(imported.is_ok())
}

async fn upload_packaged_guest(validator: &Validator) -> Result<()> {
    let api = &validator.api;
    let project = validator.project();
    let (file, _) = body::open(&validator.guest_bundle).await?;

    let draft = validator.draft(IMAGE, &json!({"source": {"upload": {}}}));
    api.send(ApiRequest::post(collection::<Image>(project), &draft)).await?;
    let wait = Wait::new(PLACEMENT_TIMEOUT);
    while api.read::<Image>(project, IMAGE).await?.status.location.is_none() {
        wait.pause("a node that can store the image").await?;
    }

    let upload = ApiRequest::new(Method::PUT, format!("{}/content", path::<Image>(project, IMAGE)))
        .header(CONTENT_TYPE, "application/octet-stream")
        .body(body::reading(file));
    api.perform(project, upload).await
}

/// The copy consists of hard links, so its size does not matter.
async fn copy_image(validator: &Validator, image: &Name) -> Result<()> {
    let api = &validator.api;
    let project = validator.project();
    let source_project = validator.spec().source_project();
    let source = api.read::<Image>(source_project, image.as_str()).await?;

    if !read_sharing(validator, image).await?.public {
        let share = json!({"projects": [project]});
        api.verb::<Image>(source_project, image.as_str(), "share", &share).await?;
    }

    let accept = json!({"uid": source.meta.uid, "name": IMAGE});
    let accept = ApiRequest::post(format!("/v1/projects/{project}/shared-images/accept"), &accept);
    let accepted: AcceptedShare = decode(&api.send(accept).await?.value)?;
    for task in accepted.tasks {
        api.wait_for_task(project, &task.to_string()).await?;
    }
    Ok(())
}

/// Withdraws the share of the user's image, if there is one.
pub async fn unshare_image(validator: &Validator) -> Result<()> {
    let Some(image) = &validator.spec().image else { return Ok(()) };
    let source_project = validator.spec().source_project();
    if validator.api.find::<Image>(source_project, image.as_str()).await?.is_none() {
        return Ok(());
    }

    let sharing = read_sharing(validator, image).await?;
    let is_shared = sharing.projects.iter().any(|project| project.as_str() == validator.project());
    if sharing.public || !is_shared {
        return Ok(());
    }

    let share = json!({"projects": [validator.project()]});
    validator.api.verb::<Image>(source_project, image.as_str(), "unshare", &share).await
}

async fn read_sharing(validator: &Validator, image: &Name) -> Result<Sharing> {
    let image_path = path::<Image>(validator.spec().source_project(), image.as_str());
    validator.api.get(&format!("{image_path}/sharing")).await
}
