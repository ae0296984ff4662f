//! S3 services that differ from AWS, played by a server that knows only `PUT` and `HEAD` itself.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use super::repositories::s3_location;
use crate::Location;

/// Returns the status and the body for a request's headers, unless the default applies.
type Rule = fn(&str) -> Option<(&'static str, &'static str)>;

fn serve(rule: Rule) -> Location {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut objects = BTreeSet::new();
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = (&mut stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let head = head.join("\n").to_ascii_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            stream
                .read_exact(&mut vec![0; length.map_or(0, |text| text.parse().unwrap())])
                .unwrap();
            let path = head.split(' ').nth(1).unwrap().to_owned();
            let (status, body) = if head.starts_with("head") {
                (if objects.contains(&path) { "200 OK" } else { "404 Not Found" }, "")
            } else {
                rule(&head).unwrap_or_else(|| {
                    objects.insert(path);
                    ("200 OK", "")
                })
            };
            let headers = "etag: \"1\"\r\nlast-modified: Fri, 15 Jan 2027 08:00:00 GMT\r\n\
                           connection: close";
            let length = body.len();
            let response =
                format!("HTTP/1.1 {status}\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}");
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    Location::S3(s3_location(&endpoint))
}

#[tokio::test]
async fn a_service_without_conditional_writes_still_keeps_the_first_object() {
    let storage = serve(|head| {
        let body = "<Error><Code>NotImplemented</Code></Error>";
        head.contains("\nif-none-match").then_some(("501 Not Implemented", body))
    });
    let storage = storage.storage().unwrap();
    assert!(storage.put_new("config", Bytes::from("one")).await.unwrap());
    assert!(!storage.put_new("config", Bytes::from("two")).await.unwrap());
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_checksums() {
    let storage = serve(|head| {
        let body = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP \
                    header is required</Message></Error>";
        (!head.contains("\nx-amz-checksum-sha256")).then_some(("400 Bad Request", body))
    });
    let storage = storage.storage().unwrap();
    assert!(storage.put_new("config", Bytes::from("one")).await.unwrap());
    storage.put("id", Bytes::from("two")).await.unwrap();
}

/// Sources: `RGWGetObjRetention::execute` and the table of S3 errors in Ceph's gateway, and
/// `weed/s3api/s3api_object_handlers_retention.go` in SeaweedFS.
#[tokio::test]
async fn an_object_without_a_retention_is_locked_on_ceph() {
    let mut location = serve(|head| {
        let versions = "<ListVersionsResult><Version><Key>pack</Key><VersionId>1</VersionId>\
                        <LastModified>2027-01-15T08:00:00Z</LastModified></Version>\
                        </ListVersionsResult>";
        let no_retention = "<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>";
        if head.contains("?versions") {
            return Some(("200 OK", versions));
        }
        head.starts_with("get").then_some(("404 Not Found", no_retention))
    });
    let Location::S3(bucket) = &mut location else { unreachable!() };
    bucket.prefix.clear();
    bucket.immutable = Some(Duration::from_hours(1));

    let storage = location.storage().unwrap();
    let lock = storage.object_lock().unwrap();
    assert_eq!(lock.locked_until("pack").await.unwrap(), None);
    lock.extend("pack", SystemTime::now() + lock.period()).await.unwrap();
}
