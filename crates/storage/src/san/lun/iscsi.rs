//! Logs in to an iSCSI target with open-iscsi. Its daemon restores a session that has failed.

pub(super) mod discovery;

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::{Disk, capture, entries, read};
use crate::block::tool::ToolOutput;
use crate::io_error;
use crate::san::{Chap, IscsiPath};

const PACKAGE: &str = "open-iscsi";
/// The exit status `ISCSI_ERR_NO_OBJS_FOUND` of `iscsiadm`.
const NO_RECORD: i32 = 21;
/// Where the distributions keep open-iscsi's records.
const DATABASES: [&str; 2] = ["/etc/iscsi/nodes", "/var/lib/iscsi/nodes"];
const LOCK_DIRECTORY: &str = "/run/lock/iscsi";
/// These also tell our records from the operator's; see [`is_own_record`].
const SETTINGS: [(&str, &str); 2] = [
    // The daemon logs in after each boot, so a host boots without waiting for the array.
    ("node.startup", "manual"),
    // A portal that is down must not delay the others for minutes.
    ("node.session.initial_login_retry_max", "1"),
];

/// The session's directory in sysfs.
pub(super) fn session(path: &IscsiPath) -> Option<PathBuf> {
    let has_portal = |connection: &PathBuf| {
        let attributes =
            connection.join("iscsi_connection").join(connection.file_name().unwrap_or_default());
        read(&attributes.join("persistent_address")).parse() == Ok(path.portal.ip())
            && read(&attributes.join("persistent_port")).parse() == Ok(path.portal.port())
    };

    entries(Path::new("/sys/class/iscsi_session"), "session").into_iter().find(|session| {
        read(&session.join("targetname")) == path.target
            && entries(&session.join("device"), "connection").iter().any(has_portal)
    })
}

/// The LUN's device on this path, once it exists in `/dev`.
pub(super) fn disk(path: &IscsiPath, lun: u16) -> Option<Disk> {
    // The directory of each logical unit is named `HOST:BUS:TARGET:LUN`.
    let targets = entries(&session(path)?.join("device"), "target");
    let mut units = targets.iter().flat_map(|target| entries(target, ""));
    let unit = units.find(|unit| unit.to_string_lossy().ends_with(&format!(":{lun}")))?;

    let disk = Disk::from_path(entries(&unit.join("block"), "").first()?);
    disk.node().exists().then_some(disk)
}

/// Whether the session has failed and has other credentials, with which `iscsid` would keep trying.
fn is_outdated(session: &Path, chap: Option<&Chap>) -> bool {
    let attribute = |name: &str| read(&session.join(name)).replace("(null)", "");
    if attribute("state") == "LOGGED_IN" {
        return false;
    }

    let credentials = match chap {
        Some(chap) => [chap.user.as_str(), chap.password.as_str()],
        None => ["", ""],
    };
    ["username", "password"].map(attribute) != credentials
}

/// Logs in through each path that has no session. A failed session of ours with outdated
/// credentials is ended first, because `iscsid` would keep retrying with them. Working sessions and
/// all of the operator's are left alone, since a logout removes their devices. Returns the first
/// error, even if other logins have succeeded.
///
/// A session is ours if its record, the entry in open-iscsi's node database, has the settings that
/// [`configure`] writes. A path's record is created or updated as needed before its login.
pub(super) async fn log_in(paths: &[IscsiPath], chap: Option<&Chap>) -> Result<()> {
    for path in paths {
        if session(path).is_some_and(|session| is_outdated(&session, chap))
            && read_record(path).await?.as_deref().is_some_and(is_own_record)
        {
            iscsiadm(path, &["--logout"]).await?;
            tracing::info!(
                portal = %path.portal,
                iqn = path.target,
                "ended a failed iSCSI session with outdated credentials"
            );
        }
    }

    let missing: Vec<&IscsiPath> = paths.iter().filter(|path| session(path).is_none()).collect();
    for path in &missing {
        prepare_record(path, chap).await?;
    }

    // The logins run concurrently, so that a portal that is down does not delay the others.
    let mut logins = Vec::new();
    for path in missing {
        logins.push(start_session(path));
    }
    join_all(logins).await.into_iter().collect()
}

/// Logs in with the settings in open-iscsi's record.
async fn start_session(path: &IscsiPath) -> Result<()> {
    if let Err(error) = iscsiadm(path, &["--login"]).await {
        let message = format!("portal {}: {}", path.portal, error.message);
        return Err(Error { message, ..error });
    }

    tracing::info!(portal = %path.portal, iqn = path.target, "logged in to an iSCSI target");
    Ok(())
}

/// Finds a LUN that the array has mapped since the login.
pub(super) async fn scan(paths: &[IscsiPath], lun: u16) -> Result<()> {
    for path in paths {
        if disk(path, lun).is_none() {
            rescan(path).await?;
        }
    }
    Ok(())
}

async fn rescan(path: &IscsiPath) -> Result<()> {
    let Some(session) = session(path) else { return Ok(()) };
    run_on_session(&session, "--rescan").await
}

async fn run_on_session(session: &Path, action: &str) -> Result<()> {
    let name = session.file_name().unwrap_or_default().to_string_lossy();
    let id = name.trim_start_matches("session");
    run_iscsiadm(&["--mode", "session", "--sid", id, action]).await?.text().map(drop)
}

/// The settings in open-iscsi's record for the path, as lines of `NAME = VALUE`.
async fn read_record(path: &IscsiPath) -> Result<Option<String>> {
    let output = iscsiadm_output(path, &["--op", "show"]).await?;
    if output.code == Some(NO_RECORD) {
        return Ok(None);
    }
    output.text().map(Some)
}

/// Whether [`configure`] wrote the record. Records name no owner, so this goes by their settings.
fn is_own_record(record: &str) -> bool {
    let has_setting = |setting| record.lines().any(|line| line.split_once(" = ") == Some(setting));
    SETTINGS.into_iter().all(has_setting)
}

async fn iscsiadm(path: &IscsiPath, args: &[&str]) -> Result<()> {
    iscsiadm_output(path, args).await?.text().map(drop)
}

async fn iscsiadm_output(path: &IscsiPath, args: &[&str]) -> Result<ToolOutput> {
    let portal = path.portal.to_string();
    let node = ["--mode", "node", "--targetname", &path.target, "--portal", &portal];
    run_iscsiadm(&[&node[..], &["--interface", "default"], args].concat()).await
}

async fn run_iscsiadm(args: &[&str]) -> Result<ToolOutput> {
    // `iscsiadm` creates this directory after each boot, but fails if another call does so at the
    // same time. If it cannot be created here, `iscsiadm` reports why.
    drop(DirBuilder::new().mode(0o700).create(LOCK_DIRECTORY));

    capture(PACKAGE, &[&["iscsiadm"], args].concat()).await
}

/// Whether the host logs in with this record when it boots.
fn has_automatic_login(record: &str) -> bool {
    record.lines().filter_map(|line| line.split_once(" = ")).any(|setting| {
        matches!(setting, ("node.startup" | "node.conn[0].startup", "automatic" | "onboot"))
    })
}

/// Makes open-iscsi's record for the path ready for a pool's login.
async fn prepare_record(path: &IscsiPath, chap: Option<&Chap>) -> Result<()> {
    // A record with a manual login is replaced. It may be left from a discovery or an interrupted
    // `configure`, and only the sessions of our own records follow a change of the password.
    let is_automatic = read_record(path).await?.as_deref().is_some_and(has_automatic_login);
    if !is_automatic {
        return configure(path, chap).await;
    }

    // The host may need this login for its own disks, so the settings stay. The pool's credentials
    // are still written: where `iscsid.conf` makes logins automatic, a leftover record lacks them.
    if chap.is_some() {
        update_record(path, &[], chap).await?;
    }
    Ok(())
}

/// Creates or replaces open-iscsi's record for the path, with our settings and the credentials.
async fn configure(path: &IscsiPath, chap: Option<&Chap>) -> Result<()> {
    iscsiadm(path, &["--op", "new"]).await?;
    update_record(path, &SETTINGS, chap).await
}

/// Writes `settings` and the credentials into the path's existing record.
async fn update_record(
    path: &IscsiPath,
    settings: &[(&str, &str)],
    chap: Option<&Chap>,
) -> Result<()> {
    // `iscsiadm` takes a password only on its command line, which every user can read. So it gets a
    // placeholder, which is then replaced in the record's file.
    let placeholder = Uuid::now_v7().simple().to_string();
    let mut settings = settings.to_vec();
    settings.push(("node.session.auth.authmethod", if chap.is_some() { "CHAP" } else { "None" }));
    if let Some(chap) = chap {
        settings.push(("node.session.auth.username", &chap.user));
        settings.push(("node.session.auth.password", &placeholder));
    }

    let mut update = vec!["--op", "update"];
    update.extend(settings.iter().flat_map(|(name, value)| ["--name", name, "--value", value]));
    iscsiadm(path, &update).await?;

    if let Some(chap) = chap {
        store_password(&path.target, &placeholder, &chap.password)?;
    }
    Ok(())
}

/// Replaces the placeholder with the password in the target's records, which only root can read.
fn store_password(target: &str, placeholder: &str, password: &str) -> Result<()> {
    // A record is a file, or a directory with one file for each interface.
    let portals =
        DATABASES.iter().flat_map(|database| entries(&Path::new(database).join(target), ""));
    let files =
        portals.flat_map(|path| if path.is_dir() { entries(&path, "") } else { vec![path] });

    let mut is_stored = false;
    for file in files {
        let record = fs::read_to_string(&file).unwrap_or_default();
        if record.contains(placeholder) {
            fs::write(&file, record.replace(placeholder, password))
                .map_err(io_error::at(&file, "write"))?;
            is_stored = true;
        }
    }

    if !is_stored {
        let message = format!("open-iscsi has no record in {}", DATABASES.join(" or "));
        return Err(Error::unavailable(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_startup_setting_makes_a_login_automatic() {
        let record = |node: &str, connection: &str| {
            format!("node.startup = {node}\nnode.conn[0].startup = {connection}\n")
        };
        assert!(has_automatic_login(&record("automatic", "manual")));
        assert!(has_automatic_login(&record("manual", "onboot")));
        assert!(!has_automatic_login(&record("manual", "manual")));
    }

    #[test]
    fn a_record_without_our_settings_is_the_operators() {
        let record = |retries: u32| {
            format!("node.startup = manual\nnode.session.initial_login_retry_max = {retries}\n")
        };
        assert!(is_own_record(&record(1)));
        assert!(!is_own_record(&record(8)));
        assert!(!is_own_record(&record(12)));
    }
}
