//! The NBD client and server against QEMU's tools and each other.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::fixtures::{MemoryDisk, back_up, disk, empty, holds, submit};
use super::repositories::Server;
use crate::nbd::{NbdClient, serve, serve_unix, serve_until_idle};
use crate::{BackupRequest, BlockSource, CHUNK_SIZE, DiskInput, Error, Incremental};

async fn run(directory: &Path, program: &str, arguments: &[&str]) -> String {
    let mut command = tokio::process::Command::new(program);
    let output = command.args(arguments).current_dir(directory).output().await.unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn qemu_img(directory: &Path, arguments: &str) -> String {
    run(directory, "qemu-img", &arguments.split(' ').collect::<Vec<_>>()).await
}

async fn export(socket: &Path) -> (Server, Arc<NbdClient>) {
    let child = Command::new("qemu-nbd")
        .arg("--allocation-depth")
        .args(["-r", "-t", "-e", "4", "-x", "root", "-B", "changes", "-f", "qcow2", "-k"])
        .arg(socket)
        .arg(socket.with_file_name("disk"))
        .spawn();
    let server = child.map(Server).unwrap();
    for _ in 0..1000 {
        if UnixStream::connect(socket).await.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (server, Arc::new(NbdClient::connect_unix(socket, "root", Some("changes")).await.unwrap()))
}

#[tokio::test]
async fn the_client_backs_up_from_qemu_nbd_with_a_dirty_bitmap() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let (_, namespace) = empty().await;
    qemu_img(path, "create -f qcow2 disk 5G").await;
    run(path, "qemu-io", &["-c", "write -P 1 0 3M", "-c", "write -P 2 4500M 1k", "disk"]).await;
    qemu_img(path, "bitmap --add disk changes").await;
    let (server, client) = export(&path.join("first")).await;
    assert!(client.dirty_ranges().await.unwrap().is_empty());
    let mut request = BackupRequest::new("a", "vm-1", "web");
    request.disks.push(DiskInput::full("root", client.clone()));
    let full = submit(&namespace, request).await.unwrap();
    assert_eq!(full.statistics.read_bytes, (3 << 20) + CHUNK_SIZE);
    let no_bitmap = NbdClient::connect_unix(&path.join("first"), "root", Some("absent")).await;
    assert!(matches!(no_bitmap, Err(Error::NotFound(_))));
    assert!(NbdClient::connect_unix(&path.join("first"), "absent", None).await.is_err());
    drop(server);
    assert!(matches!(client.read_at(0, 512).await, Err(Error::Disk(_))));

    run(path, "qemu-io", &["-c", "write -z 1M 1M", "-c", "write -P 3 4G 512", "disk"]).await;
    let (_server, client) = export(&path.join("second")).await;
    let dirty = client.dirty_ranges().await.unwrap();
    assert_eq!(dirty, [(1 << 20)..(2 << 20), (4 << 30)..(4 << 30) + CHUNK_SIZE]);
    assert_eq!(client.read_at((1 << 20) - 1, 3).await.unwrap().to_vec(), [1, 0, 0]);
    let mut request = BackupRequest::new("b", "vm-1", "web");
    let incremental = Some(Incremental { parent: "a".into(), dirty });
    request.disks.push(DiskInput { name: "root".into(), source: client, incremental });
    assert_eq!(submit(&namespace, request).await.unwrap().statistics.read_bytes, CHUNK_SIZE);

    let reader = Arc::new(namespace.open_disk("b", "root").await.unwrap());
    let listener = UnixListener::bind(path.join("backup")).unwrap();
    tokio::spawn(serve_unix(listener, "root", reader));
    qemu_img(path, "compare -U -f qcow2 -F raw disk nbd+unix:///root?socket=backup").await;
}

#[tokio::test]
async fn qemu_reads_but_cannot_write_an_exported_backup() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let (_, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1, 0, 0, 2, 3, 0])).await;
    let reader = Arc::new(namespace.open_disk("a", "root").await.unwrap());
    let socket = path.join("socket");
    tokio::spawn(serve_unix(UnixListener::bind(&socket).unwrap(), "root", reader));

    qemu_img(path, "convert -f raw -O raw nbd+unix:///?socket=socket copy").await;
    assert!(holds(&namespace, "a", &std::fs::read(path.join("copy")).unwrap()).await.unwrap());
    let map = qemu_img(path, "map --output=json -f raw nbd+unix:///root?socket=socket").await;
    assert_eq!(map.matches("\"zero\": true").count(), 2, "{map}");
    let list = run(path, "qemu-nbd", &["--list", "-k", socket.to_str().unwrap()]).await;
    assert!(list.contains("readonly") && list.contains("base:allocation"), "{list}");
}

#[tokio::test]
async fn a_damaged_chunk_fails_one_read_and_not_the_connection() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1, 0, 0, 0, 2])).await;
    storage.flip_bit(&storage.paths("/packs/")[0], 8000);
    let (near, far) = tokio::io::duplex(1000);
    let reader = Arc::new(namespace.open_disk("a", "root").await.unwrap());
    let server = tokio::spawn(serve(far, "root", reader));
    let client = NbdClient::connect(near, "root", None).await.unwrap();
    let (bad, good) = tokio::join!(client.read_at(0, 512), client.read_at(4 * CHUNK_SIZE, 9000));
    assert!(bad.unwrap_err().to_string().contains("error 5"));
    assert_eq!(good.unwrap(), disk(&[2])[..9000]);
    drop(client);
    server.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_without_extensions_gets_simple_replies() {
    let (mut near, far) = tokio::io::duplex(1000);
    tokio::spawn(serve(far, "root", Arc::new(MemoryDisk(Bytes::from_static(b"abcdef")))));
    near.write_all(b"\0\0\0\x01IHAVEOPT\0\0\0\x01\0\0\0\x04root").await.unwrap();
    let mut handshake = [0; 18 + 10 + 124];
    near.read_exact(&mut handshake).await.unwrap();
    assert_eq!(&handshake[..28], b"NBDMAGICIHAVEOPT\0\x03\0\0\0\0\0\0\0\x06\x01\x03");
    // A write, a read beyond the end, an unknown command, and a valid read.
    for (command, offset, error) in [(1, 0, 1), (0, 5, 22), (99, 0, 22), (0, 2, 0)] {
        near.write_u32(0x2560_9513).await.unwrap();
        near.write_u32(command).await.unwrap();
        near.write_u64(7).await.unwrap();
        near.write_u64(offset).await.unwrap();
        near.write_u32(2).await.unwrap();
        if command == 1 {
            near.write_all(b"xx").await.unwrap();
        }
        assert_eq!(near.read_u32().await.unwrap(), 0x6744_6698);
        assert_eq!(near.read_u32().await.unwrap(), error);
        assert_eq!(near.read_u64().await.unwrap(), 7);
    }
    assert_eq!(&near.read_u16().await.unwrap().to_be_bytes(), b"cd");
}

#[tokio::test]
async fn a_disk_server_runs_for_as_long_as_it_has_a_client() {
    const IDLE: Duration = Duration::from_millis(300);
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    let holder = UnixStream::connect(&socket).await.unwrap();
    let content = Arc::new(MemoryDisk(Bytes::from_static(b"abcdef")));
    let server = tokio::spawn(serve_until_idle(listener, content, IDLE));
    for _ in 0..2 {
        let client = NbdClient::connect_unix(&socket, "", None).await.unwrap();
        assert_eq!(client.read_at(1, 2).await.unwrap(), b"bc"[..]);
        drop(client);
        tokio::time::sleep(2 * IDLE).await;
    }
    assert!(!server.is_finished());
    drop(holder);
    server.await.unwrap();
}
