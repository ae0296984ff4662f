//! File descriptors that clients pass over the unix socket.

use std::fs::File;
use std::io::{IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use reqwest::Method;
use rustix::cmsg_space;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

use crate::harness::{ApiResponse, Server};

const IMAGES: &str = "/v1/projects/default/images";

struct Fixture {
    server: Server,
    file: PathBuf,
}

impl Fixture {
    /// A file with content, and an image that waits for it.
    async fn new() -> Self {
        let server = Server::start().await;
        server.create_upload_image("mine").await;
        let file = server.data.path().join("file");
        std::fs::write(&file, "content").unwrap();
        Self { server, file }
    }

    fn connect(&self) -> UnixStream {
        UnixStream::connect(&self.server.handle.as_ref().unwrap().socket).unwrap()
    }

    fn uploaded(&self) -> Vec<u8> {
        std::mem::take(&mut *self.server.agents.uploaded.lock().unwrap())
    }

    fn open(&self) -> File {
        File::open(&self.file).unwrap()
    }

    /// Counts this process's descriptors for the file; server and client share the process.
    fn open_count(&self) -> usize {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        links.filter(|link| std::fs::read_link(link.path()).is_ok_and(|to| to == self.file)).count()
    }
}

/// Uploads the image by passing file descriptors.
async fn put(stream: UnixStream, from: &str, files: Vec<File>) -> (UnixStream, String) {
    let head = format!("Content-Length: 0\r\nUpload-From: {from}");
    send_request(stream, format!("PUT {IMAGES}/mine/content"), head, files).await
}

/// Sends a request with these file descriptors and returns the response.
async fn send_request(
    mut stream: UnixStream,
    line: String,
    head: String,
    files: Vec<File>,
) -> (UnixStream, String) {
    tokio::task::spawn_blocking(move || {
        let request = format!("{line} HTTP/1.1\r\nHost: localhost\r\n{head}\r\n\r\n");
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        let descriptors: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        if !descriptors.is_empty() {
            assert!(ancillary.push(SendAncillaryMessage::ScmRights(&descriptors)));
        }
        let bytes = [IoSlice::new(request.as_bytes())];
        let sent = sendmsg(&stream, &bytes, &mut ancillary, SendFlags::empty()).unwrap();
        stream.write_all(&request.as_bytes()[sent..]).unwrap();
        let mut reply = String::new();
        // Each response ends with a JSON object.
        while !reply.ends_with('}') {
            let mut bytes = [0; 4096];
            let length = stream.read(&mut bytes).unwrap();
            assert!(length > 0, "{reply}");
            reply += str::from_utf8(&bytes[..length]).unwrap();
        }
        (stream, reply)
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn passed_descriptor_is_used_once() {
    let fixture = Fixture::new().await;
    let (stream, reply) = put(fixture.connect(), "descriptor", vec![fixture.open()]).await;
    assert!(reply.contains(" 202 ") && reply.contains("import"), "{reply}");
    assert_eq!(fixture.uploaded(), b"content");
    let (stream, reply) = put(stream, "descriptor", vec![]).await;
    assert!(reply.contains(" 422 ") && reply.contains("no open file came"), "{reply}");
    // Another one on the same connection.
    let (_stream, reply) = put(stream, "descriptor", vec![fixture.open()]).await;
    assert!(reply.contains(" 202 "), "{reply}");
    assert_eq!((fixture.uploaded().as_slice(), fixture.open_count()), (&b"content"[..], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn extra_descriptors_are_closed() {
    let fixture = Fixture::new().await;
    let files = vec![fixture.open(), fixture.open(), fixture.open()];
    let (_stream, reply) = put(fixture.connect(), "descriptor", files).await;
    assert!(reply.contains(" 202 "), "{reply}");
    assert_eq!((fixture.uploaded().as_slice(), fixture.open_count()), (&b"content"[..], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_descriptor_is_closed_with_the_connection() {
    let fixture = Fixture::new().await;
    let (stream, reply) = put(fixture.connect(), "elsewhere", vec![fixture.open()]).await;
    assert!(reply.contains(" 400 ") && reply.contains("Upload-From"), "{reply}");
    assert_eq!(fixture.open_count(), 0);
    let session = "GET /v1/session".to_owned();
    let (stream, reply) =
        send_request(stream, session, "Accept: */*".to_owned(), vec![fixture.open()]).await;
    assert!(reply.contains(" 200 "), "{reply}");
    assert_eq!(fixture.open_count(), 1);
    drop(stream);
    let closed = async {
        while fixture.open_count() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_mins(1), closed).await.unwrap();
    assert!(fixture.uploaded().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn descriptors_are_accepted_only_on_the_unix_socket() {
    let fixture = Fixture::new().await;
    let request = fixture.server.request(Method::PUT, &format!("{IMAGES}/mine/content"));
    let sent = request.header("Upload-From", "descriptor").send().await.unwrap();
    ApiResponse::of(sent).await.problem(422, "Upload-From");
    assert!(Path::new(&fixture.file).exists() && fixture.uploaded().is_empty());
}
