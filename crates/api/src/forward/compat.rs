//! Rewrites requests between members to paths that the previous release also serves, so that
//! forwarding works during a rolling upgrade.

use axum::http::Uri;

/// The equivalent of `uri` that every supported release serves; `None` if it needs no change.
pub(super) fn portable_uri(uri: &Uri) -> Option<Uri> {
    let segments: Vec<&str> = uri.path().strip_prefix("/v1/")?.split('/').collect();
    let mut target = match segments.as_slice() {
        ["node-metrics"] => "/v1/figures".to_owned(),
        ["nodes", name, "metrics"] => format!("/v1/nodes/{name}/figures"),
        ["projects", project, "vm-metrics"] => format!("/v1/projects/{project}/figures"),
        ["projects", project, "vms", name, "metrics"] => {
            format!("/v1/projects/{project}/vms/{name}/figures")
        }
        _ => return None,
    };
    if let Some(query) = uri.query() {
        target.push('?');
        target.push_str(query);
    }

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(uri: &'static str) -> Option<String> {
        portable_uri(&Uri::from_static(uri)).map(|uri| uri.to_string())
    }

    #[test]
    fn metrics_requests_use_the_paths_of_the_previous_release() {
        for (current, previous) in [
            ("/v1/node-metrics", "/v1/figures"),
            ("/v1/nodes/n1/metrics?since=x", "/v1/nodes/n1/figures?since=x"),
            ("/v1/projects/a%3Ab/vm-metrics?names=c,d", "/v1/projects/a%3Ab/figures?names=c,d"),
            ("/v1/projects/a/vms/metrics/metrics", "/v1/projects/a/vms/metrics/figures"),
        ] {
            assert_eq!(rewritten(current).as_deref(), Some(previous));
        }
    }

    #[test]
    fn other_paths_are_unchanged() {
        for uri in ["/metrics", "/v1/nodes/metrics", "/v1/projects/a/vms/metrics", "/v1/figures"] {
            assert_eq!(rewritten(uri), None, "{uri}");
        }
    }
}
