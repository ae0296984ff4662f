//! The files inside a backup.

use axum::http::{HeaderValue, header};
use axum::response::Response;
use novacron_model::Backup;
use novacron_model::backup::files::{FileListing, PATH_BYTES_MAX, split_path};

use crate::authz::requirements::Access::InProject;
use crate::operation::{BYTES, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::storage::exports;

const PATH: &str = "`/DISK/VOLUME/…`, such as `/root/part1/etc`. `/` has the disks. A disk that is \
    one file system has no volumes.";

pub(crate) fn operations() -> Vec<Operation> {
    // A user who can restore a backup already has access to its files.
    let get = |suffix: &str| {
        let path = format!("/v1/projects/{{project}}/backups/{{name}}/{suffix}");
        Operation::get(path, InProject("backup:restore"))
            .param(Param::text("path", PATH).max_length(PATH_BYTES_MAX))
            .problems(&[404, 409, 422, 504])
    };

    vec![
        get("files")
            .doc("backups", "get_backup_files", "Lists a directory inside a backup.")
            .problems(&[406])
            .returns(200, "The file or directory.", list)
            .graphql_query("backupFiles"),
        get("download")
            .doc(
                "backups",
                "download_backup_file",
                "Downloads a file or a directory from a backup.",
            )
            .audited("backup.download")
            .response(200, "The file, or a tar archive of the directory.")
            .with_content(BYTES, Schema::Binary)
            .served_by(download)
            .graphql_url_on(&Schema::object::<Backup>()),
    ]
}

async fn list(call: RequestContext) -> ApiResult<FileListing> {
    let path = split_path(call.params.text("path").unwrap_or_default())?;
    Ok(call.api.agents.list_backup_files(&call.find::<Backup>()?, &path).await?)
}

async fn download(call: RequestContext) -> ApiResult<Response> {
    let path = split_path(call.params.text("path").unwrap_or_default())?;
    let backup = call.find::<Backup>()?;
    let (content, is_archive) = call.api.agents.download_backup_file(&backup, &path).await?;

    let name = path.last().cloned().unwrap_or_default() + if is_archive { ".tar" } else { "" };
    let mut response = exports::file(&call, content, "download");
    if let Ok(value) = HeaderValue::try_from(disposition(&name)) {
        response.headers_mut().insert(header::CONTENT_DISPOSITION, value);
    }
    Ok(response)
}

/// A guest chose the name, so it is percent-encoded (RFC 8187).
fn disposition(name: &str) -> String {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    format!("attachment; filename*=UTF-8''{}", name.bytes().map(encode).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_stays_text_in_its_header() {
        assert_eq!(
            disposition("a\"\r\nü.txt"),
            "attachment; filename*=UTF-8''a%22%0D%0A%C3%BC.txt"
        );
    }
}
