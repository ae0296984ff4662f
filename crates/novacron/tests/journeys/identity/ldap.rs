//! Users of OpenLDAP sign in, and lose their access when the directory says so.

mod samba;
pub mod server;

use std::fmt::Write;
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::identity::tenants::{accept, run_with_stdin, split_args};
use crate::support::daemon::{Daemon, free_port, novacron, run_on_host};
use server::{
    BASE, DirectoryServer, access_token, lists_vms, map_group, request, sign_in, wait_until_blocked,
};

const ANA: &str = r"cn=Lima\, Ana (ops),ou=people,dc=corp,dc=example";
const BACKEND: &str = "cn=backend,ou=groups,dc=corp,dc=example";
const PASSWORD: &str = "ana-secret";
const LOCAL_PASSWORD: &str = "correct horse battery staple";

struct Site {
    directory: DirectoryServer,
    daemon: Daemon,
}

/// The provider `corp`, whose group `engineering` has a role.
fn start() -> Site {
    let site =
        Site { directory: DirectoryServer::slapd(), daemon: Daemon::start_with(&["--sim", "1"]) };
    site.directory.connect(&site.daemon, "corp", &site.directory.ldaps, &[]);
    map_group(&site.daemon, "corp", "Engineering");
    site
}

fn api_token(daemon: &Daemon, name: &str) -> String {
    daemon.run(&["token", "create", name, "--user", "ana"]).trim().to_owned()
}

/// The failed steps of `provider test`.
fn failed_steps(daemon: &Daemon, provider: &str, flags: &[&str]) -> Vec<(String, String)> {
    let output = daemon.cli(&[&["-o", "json", "provider", "test", provider], flags].concat());
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.success(), result["passed"] == true);
    let failed = result["steps"].as_array().unwrap().iter().filter(|step| step["passed"] == false);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    failed.map(|step| (text(&step["name"]), text(&step["message"]))).collect()
}

#[test]
fn a_directory_user_signs_in_and_gets_a_role_from_a_nested_group() {
    let Site { directory, daemon } = start();
    let dir = tempfile::tempdir().unwrap();
    let mut login = novacron();
    login.env("XDG_CONFIG_HOME", dir.path());
    run_with_stdin(login.args(["login", &daemon.base_url(), "--user", "ana"]), PASSWORD);
    let mut create = novacron();
    create.env("XDG_CONFIG_HOME", dir.path()).args(split_args("vm create web --memory 64MiB"));
    assert!(create.status().unwrap().success());
    assert_eq!(daemon.vm("web")["meta"]["owner"], "ana");

    for spelling in
        ["ANA", " ana ", "ana@corp.example", "Ana@CORP", r"CORP\ana", r"corp.example\ana"]
    {
        assert_eq!(sign_in(&daemon, spelling, PASSWORD)["user"], "ana", "{spelling}");
    }
    let user = daemon.json(&split_args("user show ana"));
    assert_eq!(user["spec"]["full_name"], "Ana Lima");
    assert_eq!(user["status"]["identity"]["groups"], json!(["Engineering"]));

    // The entry's UUID identifies the user, so a rename keeps the account and a reused name does not.
    directory.modify(ANA, "replace", "uid", "ana.silva");
    assert_eq!(sign_in(&daemon, "ana.silva", PASSWORD)["user"], "ana");
    let other = format!("uid=ana,ou=people,{BASE}");
    directory.change(&format!(
        "dn: {other}\nobjectClass: inetOrgPerson\ncn: Ana\nsn: Reis\nuserPassword: other\n"
    ));
    assert_eq!(sign_in(&daemon, "ana", "other")["code"], "denied");
    directory.modify(BACKEND, "add", "member", &other);
    assert_eq!(sign_in(&daemon, "ana", "other")["user"], "ana-2");
    assert!(!daemon.log().contains("reader-secret") && !daemon.log().contains(PASSWORD));
}

#[test]
fn an_empty_password_and_a_name_with_filter_syntax_never_sign_in() {
    let Site { directory, daemon } = start();
    let attempts = [
        ("ana", ""),
        ("ana", "\0"),
        ("ana", "wrong"),
        ("an*", PASSWORD),
        ("*", PASSWORD),
        ("ana)(uid=*", PASSWORD),
        (r"\61na", PASSWORD),
        ("ana\0", PASSWORD),
        ("ana@other.example", PASSWORD),
        (r"OTHER\ana", PASSWORD),
        (&"a".repeat(3000), PASSWORD),
    ];
    for (user, password) in attempts {
        let problem = sign_in(&daemon, user, password);
        assert_eq!(problem["detail"], "incorrect user name or password", "{user:?}: {problem}");
    }
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["user"], "ana");

    // Failures count for the user, however the name is written.
    for spelling in ["ana", "ANA", "ana@corp", "ana@corp.example", r"corp\ana", r"CORP\Ana"] {
        sign_in(&daemon, spelling, "wrong");
    }
    assert_eq!(daemon.json(&split_args("user show ana"))["status"]["lock"]["failures"], 6);
    daemon.run(&split_args("user unlock ana"));

    // Of two users with one name, neither is chosen.
    directory.change(&format!(
        "dn: cn=twin,{BASE}\nobjectClass: inetOrgPerson\nsn: t\nuid: ana\nuserPassword: {PASSWORD}\n"
    ));
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "unauthenticated");
    assert!(failed_steps(&daemon, "corp", &["--user", "ana"])[0].1.contains("both"));
}

#[test]
fn a_disabled_user_loses_sessions_and_tokens_and_an_outage_revokes_nothing() {
    let Site { mut directory, daemon } = start();
    accept(&daemon, &daemon.run(&split_args("user create admin")), LOCAL_PASSWORD);
    let session = sign_in(&daemon, "ana", PASSWORD);
    let token = api_token(&daemon, "ci");
    let has_error = |provider: &Value| provider["status"]["sync_error"].is_string();
    directory.kill();
    daemon.until(&split_args("provider show corp"), "the outage", has_error);
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "unavailable");
    assert_eq!(sign_in(&daemon, "admin", LOCAL_PASSWORD)["user"], "admin");
    assert!(lists_vms(&daemon, access_token(&session)) && lists_vms(&daemon, &token));
    directory.up();
    daemon.until(&split_args("provider show corp"), "the recovery", |shown| !has_error(shown));

    // An empty result blocks the user, and is undone when they are found again.
    daemon.run(&["provider", "set", "corp", "--base", &format!("ou=groups,{BASE}")]);
    wait_until_blocked(&daemon, "ana", Some("the account is not in the directory"));
    assert!(!lists_vms(&daemon, access_token(&session)) && !lists_vms(&daemon, &token));
    daemon.run(&["provider", "set", "corp", "--base", BASE]);
    wait_until_blocked(&daemon, "ana", None);
    assert!(lists_vms(&daemon, &token));

    // A role from a grant of an administrator does not keep a user who has left their groups.
    daemon.run(&split_args("role grant viewer --user ana --project default"));
    directory.modify(BACKEND, "delete", "member", ANA);
    wait_until_blocked(&daemon, "ana", Some("none of the account's groups has a role"));
    assert!(!lists_vms(&daemon, &token));
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "denied");
    directory.modify(BACKEND, "add", "member", ANA);
    wait_until_blocked(&daemon, "ana", None);
    assert!(lists_vms(&daemon, &token));

    let session = sign_in(&daemon, "ana", PASSWORD);
    directory.modify(ANA, "replace", "shadowExpire", "1");
    wait_until_blocked(&daemon, "ana", Some("the account has expired"));
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "unauthenticated");
    directory.modify(ANA, "replace", "shadowExpire", "-1");
    wait_until_blocked(&daemon, "ana", None);
    assert!(!lists_vms(&daemon, access_token(&session)) && !lists_vms(&daemon, &token));

    let token = api_token(&daemon, "later");
    daemon.run(&split_args("provider set corp --user-filter (employeeType=staff)"));
    wait_until_blocked(&daemon, "ana", Some("the account does not match the user filter"));
    assert!(!lists_vms(&daemon, &token));
    daemon.run(&split_args("provider set corp --user-filter (uid=*)"));
    wait_until_blocked(&daemon, "ana", None);
    assert!(lists_vms(&daemon, &token));
}

#[test]
fn a_directory_user_has_a_second_factor_and_no_local_password() {
    let Site { directory: _directory, daemon } = start();
    let session = sign_in(&daemon, "ana", PASSWORD);
    let token = access_token(&session);
    let change = json!({"password": PASSWORD, "new_password": LOCAL_PASSWORD});
    assert_eq!(request(&daemon, token, "POST /v1/session/password", &change)["code"], "conflict");

    let offer = request(&daemon, token, "GET /v1/session/second-factor", &json!({}));
    let secret = totp_rs::Secret::try_from_base32(offer["secret"].as_str().unwrap()).unwrap();
    let totp = totp_rs::Builder::new().with_secret(secret).build().unwrap();
    let code = totp.generate(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()).to_string();
    let enable = |password: &str| {
        let choice = json!({"password": password, "secret": offer["secret"], "code": code});
        request(&daemon, token, "PUT /v1/session/second-factor", &choice)
    };
    assert_eq!(enable("")["code"], "denied");
    let recovery = enable(PASSWORD)["codes"][0].clone();

    assert_eq!(sign_in(&daemon, "ana@corp", PASSWORD)["field"], "second_factor");
    let with_code = json!({"user": "ana", "password": PASSWORD, "second_factor": recovery});
    assert_eq!(request(&daemon, "", "POST /v1/session", &with_code)["user"], "ana");
    assert_eq!(request(&daemon, "", "POST /v1/session", &with_code)["code"], "unauthenticated");

    daemon.fails_with(4, &split_args("user reset-password ana"));
    assert!(!daemon.run(&split_args("user reset-password ana --second-factor")).contains('#'));
    assert!(!lists_vms(&daemon, token));
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["user"], "ana");
}

#[test]
fn the_next_server_is_used_and_the_test_names_each_failure() {
    let Site { directory, daemon } = start();
    let untrusted = DirectoryServer::slapd();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = [
        format!("ldaps://127.0.0.1:{}", free_port()),
        format!("ldap://{}", silent.local_addr().unwrap()),
        untrusted.ldap.clone(),
        directory.ldaps.replace("127.0.0.1", "localhost"),
        directory.ldaps.replace("ldaps", "ldap"),
        directory.ldap.clone(),
    ];
    directory.connect(&daemon, "spare", &urls.join(","), &[]);
    map_group(&daemon, "spare", "backend");
    assert_eq!(sign_in(&daemon, "ana@spare", PASSWORD)["account"]["provider"], "spare");
    let failed = failed_steps(&daemon, "spare", &["--user", "ana"]);
    let expected = [
        ("connect", "refused"),
        ("tls", "no answer in 5 s"),
        ("tls", "is not trusted"),
        ("tls", "not valid for name"),
        ("tls", "StartTLS failed"),
    ];
    assert_eq!(failed.len(), expected.len(), "{failed:?}");
    for ((name, message), (step, reason)) in failed.iter().zip(expected) {
        assert!(name == step && message.contains(reason), "{name}: {message}");
    }

    let refusal = daemon.fails_with(2, &["provider", "set", "corp", "--url", &untrusted.ldaps]);
    assert!(refusal.contains("password is required"), "{refusal}");
    daemon.run(&["provider", "set", "corp", "--group-base", &format!("ou=none,{BASE}")]);
    assert!(failed_steps(&daemon, "corp", &[])[0].1.contains("does not exist"));
    run_with_stdin(
        daemon.command().args(split_args("provider set corp --password-stdin")),
        "wrong",
    );
    assert_eq!(failed_steps(&daemon, "corp", &[])[0].0, "bind");
    let tested = daemon.graphql(r#"mutation { testProvider(name: "corp", input: {}) { passed } }"#);
    assert!(tested.to_string().contains(r#"{"passed":false}"#), "{tested}");
    // While one directory fails, the users of another must name theirs.
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "unavailable");
    assert_eq!(sign_in(&daemon, "ana@spare", PASSWORD)["account"]["provider"], "spare");
}

#[test]
fn groups_are_read_in_pages_and_through_cycles_and_cannot_pose_as_others() {
    let Site { directory, daemon } = start();
    let group = |name: &str, member: &str| {
        format!("dn: cn={name},ou=groups,{BASE}\nobjectClass: groupOfNames\nmember: {member}\n\n")
    };
    let mut ldif: String = (0..600).map(|number| group(&format!("g{number}"), ANA)).collect();
    ldif += &group(r"cn\=admins\,ou\=groups\,dc\=corp\,dc\=example", ANA);
    write!(ldif, "dn: cn=posix,{BASE}\nobjectClass: posixGroup\ngidNumber: 7\nmemberUid: ana\n\n")
        .unwrap();
    write!(
        ldif,
        "dn: cn=unique,{BASE}\nobjectClass: groupOfUniqueNames\nuniqueMember: {BACKEND}\n"
    )
    .unwrap();
    directory.change(&ldif);
    directory.modify(BACKEND, "add", "member", &format!("cn=engineering,ou=groups,{BASE}"));
    let by_dn = "CN=G599, OU=Groups, DC=corp, DC=example";
    for mapped in [by_dn, "posix", "unique", &format!("cn=admins,ou=groups,{BASE}")] {
        map_group(&daemon, "corp", mapped);
    }
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["user"], "ana");
    let user = daemon.json(&split_args("user show ana"));
    assert_eq!(
        user["status"]["identity"]["groups"],
        json!([by_dn, "Engineering", "posix", "unique"])
    );
}

#[test]
fn groups_are_nested_through_names_with_special_characters() {
    let Site { directory, daemon } = start();
    let mut member = BACKEND.to_owned();
    for name in [r"\# Group A", r"Ops\, Berlin", "Sample (1)*", r#"The \"A\" team"#] {
        let dn = format!("cn={name},ou=groups,{BASE}");
        directory.change(&format!("dn: {dn}\nobjectClass: groupOfNames\nmember: {member}\n"));
        map_group(&daemon, "corp", &name.replace('\\', ""));
        member = dn;
    }
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["user"], "ana");
    assert_eq!(
        daemon.json(&split_args("user show ana"))["status"]["identity"]["groups"],
        json!(["# Group A", "Engineering", "Ops, Berlin", "Sample (1)*", "The \"A\" team"])
    );
}

#[test]
fn the_ca_may_be_in_the_binary_formats_that_windows_exports() {
    let Site { directory, daemon } = start();
    let pem = directory.path("ca.pem").display().to_string();
    let exported = directory.path("ca.cer").display().to_string();
    for conversion in ["x509 -in", "crl2pkcs7 -nocrl -certfile"] {
        let files = [pem.as_str(), "-outform", "der", "-out", &exported];
        run_on_host("openssl", &[&split_args(conversion)[..], &files].concat());
        let set = ["provider", "set", "corp", "--password-stdin", "--ca", &exported];
        run_with_stdin(daemon.command().args(set), "reader-secret");
        assert_eq!(failed_steps(&daemon, "corp", &[]), []);
    }
}

#[test]
fn replacing_a_mapping_keeps_the_api_tokens() {
    let Site { directory: _directory, daemon } = start();
    sign_in(&daemon, "ana", PASSWORD);
    let token = api_token(&daemon, "ci");
    daemon.run(&split_args("role grant viewer --user ana --project default"));
    daemon.run(&split_args(
        "role revoke member --provider corp --group Engineering --project default",
    ));
    assert!(!lists_vms(&daemon, &token));
    map_group(&daemon, "corp", BACKEND);
    wait_until_blocked(&daemon, "ana", None);
    assert!(lists_vms(&daemon, &token));
}

#[test]
fn a_tenants_provider_with_the_name_of_a_domain_gets_none_of_its_sign_ins() {
    let daemon = Daemon::start_with(&["--sim", "1"]);
    let company = DirectoryServer::slapd();
    company.connect(&daemon, "staff", &company.ldaps, &[]);
    map_group(&daemon, "staff", "backend");
    assert_eq!(sign_in(&daemon, "ana@corp", PASSWORD)["code"], "unauthenticated");
    let tenant = DirectoryServer::slapd();
    daemon.run(&split_args("organization create acme"));
    tenant.connect(&daemon, "corp", &tenant.ldaps, &["--organization", "acme"]);
    assert_eq!(sign_in(&daemon, r"CORP\ana", PASSWORD)["account"]["provider"], "staff");
}

#[test]
fn a_local_user_and_a_tenants_directory_keep_their_names_apart() {
    let Site { directory, daemon } = start();
    accept(&daemon, &daemon.run(&split_args("user create ana")), LOCAL_PASSWORD);
    assert_eq!(sign_in(&daemon, "ana", PASSWORD)["code"], "unauthenticated");
    assert_eq!(sign_in(&daemon, "ana@corp", PASSWORD)["user"], "ana-2");
    assert_eq!(sign_in(&daemon, "ana", LOCAL_PASSWORD)["user"], "ana");

    daemon.run(&split_args("provider delete corp --force --yes"));
    daemon.run(&split_args("organization create acme"));
    directory.connect(&daemon, "tenant", &directory.ldap, &["--organization", "acme"]);
    daemon
        .run(&split_args("role grant admin --provider tenant --group backend --organization acme"));
    assert_eq!(sign_in(&daemon, "ana@corp.example", PASSWORD)["code"], "unauthenticated");
    let session = sign_in(&daemon, "ana@tenant", PASSWORD);
    assert_eq!(session["user"], "acme-ana");
    assert!(!lists_vms(&daemon, access_token(&session)));
    let test =
        request(&daemon, access_token(&session), "POST /v1/providers/tenant/test", &json!({}));
    assert_eq!(test["code"], "denied");
}
