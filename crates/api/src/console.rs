//! Serves the static files of the web console and the manual, and the console's `index.html` for
//! the URL of every view.

use std::borrow::Cow;
use std::io::Read;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use flate2::read::GzDecoder;
use novacron_model::{Code, Error};

use crate::problem::ApiError;
use crate::server::names;
use crate::state::Api;

/// The built console and manual: each file's path below the site root, and its content.
pub type ConsoleFiles = &'static [(&'static str, &'static [u8])];

const INDEX: &str = "index.html";
/// The folder of the files whose names contain a content hash.
const HASHED: &str = "assets/";
/// The folder of the manual.
const MANUAL: &str = "manual";
/// Encodings of the precompressed files, best first.
const ENCODINGS: [(&str, &str); 2] = [("br", ".br"), ("gzip", ".gz")];

const NOT_BUILT: &str = "The web console is not part of this build.\n\n\
    Build NovaCron without NOVACRON_SKIP_CONSOLE to include it.\n\
    The API is at /v1, its description at /v1/openapi.json.\n";

/// Handles every request that matches no API route.
pub async fn serve(State(api): State<Arc<Api>>, request: Request<Body>) -> Response {
    let files = api.config.console;
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        let error = Error::new(Code::Invalid, "this path does not take that method");
        let mut response = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, error).into_response();
        let allow = HeaderValue::from_static("GET,HEAD");
        response.headers_mut().insert(header::ALLOW, allow);
        return response;
    }

    let path = request.uri().path().trim_start_matches('/');
    if path.split('/').next() == Some(MANUAL) {
        return manual(files, path, request.headers());
    }

    let path = if path.is_empty() { INDEX } else { path };
    if path != INDEX
        && let Some(response) = file(files, path, request.headers())
    {
        return response;
    }

    // A browser that navigates to a view asks for HTML. A missing script or image gets a 404.
    let accept = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if path == INDEX || accept.is_some_and(|accept| accept.contains("text/html")) {
        return index(files, names::base_path(&api.config)).unwrap_or_else(|| {
            ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], NOT_BUILT).into_response()
        });
    }

    let error = Error::new(Code::NotFound, "there is nothing at this path");
    ApiError::from(error.hint("the API is at /v1")).into_response()
}

/// Responds with a file of the manual. Unlike the console, it has no page for unknown paths.
fn manual(files: ConsoleFiles, path: &str, headers: &HeaderMap) -> Response {
    // The links of the index are relative, so its URL must end with a slash.
    if path == MANUAL {
        return Redirect::temporary(&format!("/{MANUAL}/")).into_response();
    }

    let name = if path.ends_with('/') { format!("{path}{INDEX}") } else { path.to_owned() };
    file(files, &name, headers).unwrap_or_else(|| {
        let error = Error::new(Code::NotFound, "the manual has no such page");
        ApiError::from(error.hint("its index is at /manual/")).into_response()
    })
}

/// The build names its files relative to the page, but the page is served at the URL of every view.
fn index(files: ConsoleFiles, base_path: &str) -> Option<Response> {
    let page = plain_content(files, INDEX)?;
    let page = String::from_utf8_lossy(&page).replace("=\"./", &format!("=\"{base_path}/"));
    let headers = [(header::CONTENT_TYPE, "text/html"), (header::CACHE_CONTROL, "no-cache")];
    Some((headers, page).into_response())
}

fn find(files: ConsoleFiles, path: &str) -> Option<&'static [u8]> {
    files.iter().find(|(name, _)| *name == path).map(|(_, data)| *data)
}

/// The uncompressed content of a file. Text files are embedded only in compressed form.
fn plain_content(files: ConsoleFiles, path: &str) -> Option<Cow<'static, [u8]>> {
    if let Some(plain) = find(files, path) {
        return Some(plain.into());
    }

    let mut plain = Vec::new();
    GzDecoder::new(find(files, &format!("{path}.gz"))?).read_to_end(&mut plain).ok()?;
    Some(plain.into())
}

/// Responds with a static file, compressed if the client accepts that; `None` if there is no such
/// file.
fn file(files: ConsoleFiles, path: &str, headers: &HeaderMap) -> Option<Response> {
    let stored = find(files, path).or_else(|| find(files, &format!("{path}.gz")))?;

    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let accepts = |name: &str| {
        let mut names = accepted.unwrap_or_default().split(',');
        names.any(|encoding| encoding.split(';').next().unwrap_or_default().trim() == name)
    };
    let encoded = ENCODINGS
        .into_iter()
        .filter(|(name, _)| accepts(name))
        .find_map(|(name, extension)| Some((name, find(files, &format!("{path}{extension}"))?)));

    let cache =
        if path.starts_with(HASHED) { "public, max-age=31536000, immutable" } else { "no-cache" };
    let etag = format!("\"{}\"", crate::entropy::sha256_hex(stored)[..32].to_owned());
    let media = mime_guess::from_path(path).first_or_octet_stream();
    let mut builder = Response::builder()
        .header(header::CONTENT_TYPE, media.essence_str())
        .header(header::CACHE_CONTROL, cache)
        .header(header::VARY, "Accept-Encoding")
        .header(header::ETAG, &etag);

    if headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes()) {
        return builder.status(StatusCode::NOT_MODIFIED).body(Body::empty()).ok();
    }

    let data = match encoded {
        None => plain_content(files, path)?,
        Some((name, file)) => {
            builder = builder.header(header::CONTENT_ENCODING, name);
            file.into()
        }
    };
    builder.body(Body::from(data)).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[tokio::test]
    async fn a_compressed_file_is_decompressed_only_for_a_client_without_gzip() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(b"text").unwrap();
        let compressed: &[u8] = encoder.finish().unwrap().leak();
        let files: ConsoleFiles = vec![("a.js.gz", compressed)].leak();

        for (accepted, expected) in [("br, gzip", compressed), ("identity", b"text")] {
            let accept = (header::ACCEPT_ENCODING, HeaderValue::from_static(accepted));
            let response = file(files, "a.js", &HeaderMap::from_iter([accept])).unwrap();

            let is_encoded = response.headers().contains_key(header::CONTENT_ENCODING);
            assert_eq!(is_encoded, expected == compressed);
            assert_eq!(axum::body::to_bytes(response.into_body(), 100).await.unwrap(), expected);
        }
    }
}
