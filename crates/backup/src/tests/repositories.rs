//! Keys, namespaces, and the directory and S3 back ends.

use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::fixtures::{Memory, assert_clean, back_up, disk, holds, key, prune_twice};
use crate::{CHUNK_SIZE, Error, Format, Key, Location, Repository, S3Location};

#[test]
fn an_exported_key_survives_editors_but_not_typing_errors() {
    let (key, text) = (key(), key().export());
    let edited = format!("\u{feff} {}\r\n\t{}\r\n", &text[..40], text[40..].to_uppercase());
    assert_eq!(edited.parse::<Key>().unwrap(), key);
    for at in 0..text.len() {
        let mut typo = text.clone();
        typo.replace_range(at..=at, if &text[at..=at] == "0" { "2" } else { "0" });
        assert!(matches!(typo.parse::<Key>(), Err(Error::Invalid(_))), "{typo}");
    }
    assert!("".parse::<Key>().is_err());
}

/// The life of a repository, on any back end.
async fn exercise(location: &Location) {
    assert!(matches!(Repository::open(location).await, Err(Error::NotRepository(_))));
    let repository = Repository::create(location).await.unwrap();
    let (data, other_key) = (disk(&[1, 0, 4]), Key::generate().unwrap());
    let namespace = repository.create_namespace(&key()).await.unwrap();
    back_up(&namespace, "old", &disk(&[1, 2, 3])).await;
    back_up(&namespace, "new", &data).await;
    namespace.delete("old").await.unwrap();
    assert_eq!(prune_twice(&namespace, false).await.deleted_packs, 1);

    assert!(matches!(repository.namespace(&other_key).await, Err(Error::WrongKey(_))));
    let other = repository.create_namespace(&other_key).await.unwrap();
    assert!(other.list().await.unwrap().backups.is_empty());
    assert_eq!(back_up(&other, "new", &data).await.statistics.new_bytes, 2 * CHUNK_SIZE);
    assert_eq!(repository.usage().await.unwrap()[other.id()], other.usage().await.unwrap());

    let imported: Key = key().export().parse().unwrap();
    let reopened = Repository::open(location).await.unwrap().namespace(&imported).await.unwrap();
    assert_eq!(reopened.list().await.unwrap().backups.len(), 1);
    assert!(holds(&reopened, "new", &data).await.unwrap());
    assert_clean(&reopened).await;

    let storage = location.storage().unwrap();
    assert!(!storage.put_new("config", "other".into()).await.unwrap());
    let checksum = blake3::hash(b"novacron-backup 3").to_hex();
    storage.put("config", format!("novacron-backup 3 {}\n", &checksum[..8]).into()).await.unwrap();
    assert_eq!(Repository::create(location).await.unwrap_err(), Error::NewerFormat(3));
}

#[tokio::test]
async fn a_directory_holds_a_repository() {
    let directory = tempfile::tempdir().unwrap();
    exercise(&Location::Directory(directory.path().into())).await;
}

#[tokio::test]
async fn an_unmounted_directory_is_not_an_empty_repository() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("mount");
    let repository = Repository::create(&Location::Directory(path.clone())).await.unwrap();
    let namespace = repository.create_namespace(&key()).await.unwrap();
    std::fs::remove_dir_all(&path).unwrap();
    assert!(matches!(namespace.list().await, Err(Error::NotRepository(_))));
    assert!(matches!(namespace.manifest("a").await, Err(Error::NotRepository(_))));
}

#[tokio::test]
async fn the_checks_find_a_store_that_is_full_or_lists_nothing() {
    let memory = Arc::new(Memory::default());
    let repository = Repository::create_on(memory.clone(), Format::V2).await.unwrap();
    repository.check_writing().await.unwrap();
    repository.check_listing().await.unwrap();

    *memory.capacity.lock().unwrap() = Some(0);
    assert!(matches!(repository.check_writing().await, Err(Error::Full(_))));
    repository.check_listing().await.unwrap();

    memory.lists_nothing.store(true, Ordering::Relaxed);
    let error = repository.check_listing().await.unwrap_err().to_string();
    assert!(error.contains("listings omit objects"), "{error}");
}

#[tokio::test]
async fn errors_do_not_show_the_location() {
    let directory = tempfile::tempdir().unwrap();
    let location = |name: &str| Location::Directory(directory.path().join(name));
    std::fs::write(directory.path().join("secret-file"), "").unwrap();
    let repository = Repository::create(&location("secret-vault")).await.unwrap();
    for error in [
        Repository::open(&location("secret-absent")).await.unwrap_err(),
        Repository::create(&location("secret-file")).await.unwrap_err(),
        repository.namespace(&key()).await.unwrap_err(),
        location("secret-vault").storage().unwrap().get("absent", None).await.unwrap_err(),
    ] {
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}

/// Kills a server when the test ends.
pub struct Server(pub Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn s3_location(endpoint: &str) -> S3Location {
    S3Location {
        virtual_hosted: false,
        ca: None,
        immutable: None,
        endpoint: endpoint.into(),
        region: String::new(),
        bucket: "backups".into(),
        prefix: "/site a/vault/".into(),
        access_key_id: "novacron".into(),
        secret_access_key: "test-secret".into(),
    }
}

#[test]
fn an_incomplete_s3_location_is_refused() {
    let valid = s3_location("http://127.0.0.1:9000");
    assert!(!format!("{valid:?}").contains("test-secret"));
    let anonymous = S3Location { access_key_id: String::new(), ..valid };
    for location in [anonymous, s3_location("127.0.0.1:9000"), s3_location("http://a b")] {
        assert!(matches!(Location::S3(location).storage(), Err(Error::Invalid(_))));
    }
}

#[tokio::test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
async fn minio_holds_a_repository() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("data/backups")).unwrap();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let spawned = Command::new("minio")
        .args(["server", "--quiet", "--certs-dir", "certs", "--address", &address, "data"])
        .envs([("MINIO_ROOT_USER", "novacron"), ("MINIO_ROOT_PASSWORD", "test-secret")])
        .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
        .current_dir(directory.path())
        .stdout(Stdio::null())
        .spawn();
    let server = Server(spawned.expect("minio is on PATH"));
    let valid = s3_location(&format!("http://{address}"));
    let location = Location::S3(valid.clone());
    for _ in 0..600 {
        if TcpStream::connect(&address).is_ok()
            && matches!(Repository::open(&location).await, Err(Error::NotRepository(_)))
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    exercise(&location).await;

    let denied = Location::S3(S3Location { secret_access_key: "wrong".into(), ..valid.clone() });
    assert!(matches!(Repository::open(&denied).await, Err(Error::Denied(_))));
    assert!(matches!(denied.storage().unwrap().list("namespaces").await, Err(Error::Denied(_))));
    let absent = Location::S3(S3Location { bucket: "absent".into(), ..valid });
    assert!(Repository::create(&absent).await.unwrap_err().to_string().contains("bucket does"));
    drop(server);
    let error = Repository::open(&location).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable(_)), "{error}");
    assert!(!error.to_string().contains(&address), "{error}");
}
