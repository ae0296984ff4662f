//! The history database: PostgreSQL export, tamper detection and schema migrations.

use std::io::Write;
use std::process::Stdio;

use novacron_lab::Postgres;

use crate::cluster::membership::three_voters;
use crate::support::daemon::{Daemon, eventually, run_on_host};

#[test]
fn postgres_receives_every_entry_despite_database_and_leader_failures() {
    let (postgres, (dir, mut nodes)) = (Postgres::start().unwrap(), three_voters());
    let (settings, url) = (dir.path().join("settings.toml"), postgres.url());
    std::fs::write(&settings, format!("[history]\nurl = {url:?}")).unwrap();
    for node in &mut nodes {
        node.stop();
        node.add_args(&["--config", settings.to_str().unwrap()]);
        node.up();
    }
    let created_names =
        "SELECT name FROM history WHERE action = 'project.create' ORDER BY sequence";
    nodes[0].wait_for_leader();
    nodes[0].run(&["project", "create", "one"]);
    eventually("the first", || postgres.sql(created_names).is_ok_and(|names| names == "one"));

    postgres.kill().unwrap();
    nodes[0].run(&["project", "create", "two"]);
    let warnings = ["history", "events", "--all", "--action", "history.behind"];
    nodes[0].until(&warnings, "a warning", |found| found[0].is_object());
    let status = nodes[0].until(&["cluster", "status"], "a leader", |it| it["leader"].is_string());
    let leader = ["a", "b", "c"].iter().position(|name| status["leader"] == *name).unwrap();
    nodes[leader].kill();
    postgres.run().unwrap();
    eventually("both", || postgres.sql(created_names).is_ok_and(|names| names == "one\ntwo"));

    let other = &nodes[(leader + 1) % 3];
    let proof = other.run(&["audit", "verify"]);
    let head = proof.lines().last().unwrap();
    let (sequence, _) = head.trim().split_once(':').unwrap();
    let query =
        format!("SELECT count(*) FROM history WHERE stream = 'audit' AND sequence = {sequence}");
    eventually("the head", || postgres.sql(&query).unwrap() == "1");

    let verify = ["db", "verify", "--url", &url, "--head", head];
    other.run(&verify);
    postgres
        .sql("UPDATE entries SET entry = replace(entry, 'root', 'eve') WHERE name = 'one'")
        .unwrap();
    assert!(other.fails_with(1, &verify).contains("history verification failed"));
}

#[test]
fn a_killed_schema_migration_is_rolled_back() {
    let (postgres, dir) = (Postgres::start().unwrap(), tempfile::tempdir().unwrap());
    let (cli, url) = (Daemon::attach(dir.path()), postgres.url());
    let wait_for_session = |state: &str| {
        let query = format!("SELECT count(*) FROM pg_stat_activity WHERE {state}");
        eventually(state, || postgres.sql(&query).unwrap() == "1");
    };
    // The second migration step creates this table, so it blocks on this open transaction.
    let mut holder = postgres.command("psql").arg("-Xq").stdin(Stdio::piped()).spawn().unwrap();
    writeln!(holder.stdin.as_ref().unwrap(), "BEGIN; CREATE TABLE history ();").unwrap();
    wait_for_session("state = 'idle in transaction' AND query LIKE 'CREATE%'");
    let mut migration = cli.command().args(["db", "migrate", "--url", &url]).spawn().unwrap();
    wait_for_session("wait_event_type = 'Lock'");
    migration.kill().unwrap();
    migration.wait().unwrap();
    holder.wait().unwrap();
    assert_eq!(cli.json(&["db", "status", "--url", &url])[0]["schema"]["version"], 0);
    assert_eq!(cli.json(&["db", "migrate", "--url", &url])[0]["schema"]["version"], 2);
}

#[test]
fn db_commands_work_while_the_server_refuses_to_start() {
    let mut daemon = Daemon::start();
    daemon.run(&["project", "create", "team"]);
    let export = daemon.data().join("audit.jsonl");
    daemon.run(&["audit", "export", export.to_str().unwrap()]);
    daemon.stop();
    assert!(daemon.run(&["audit", "verify", export.to_str().unwrap()]).contains("verified"));
    assert!(daemon.run(&["db", "revert", "--to", "1"]).contains("schema 1 of 2"));
    assert!(daemon.run(&["db", "migrate"]).contains("schema 2 of 2"));

    let file = daemon.data().join("history/history.sqlite");
    let run = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])";
    let newer = "INSERT INTO _sqlx_migrations VALUES (99, 'later', '2030-01-01', TRUE, x'00', 1)";
    run_on_host("python3", &["-c", run, file.to_str().unwrap(), newer]);
    daemon.spawn();
    assert!(daemon.wait_for_exit().contains("db revert --to 2"));
    assert!(daemon.run(&["db", "verify"]).contains("schema 99 of 2"));
}
