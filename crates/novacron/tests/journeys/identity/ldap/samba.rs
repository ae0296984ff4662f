//! Users of Active Directory, with Samba's domain controller.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::server::{
    BASE, DirectoryServer, access_token, lists_vms, map_group, sign_in, wait_until_blocked,
};
use crate::support::daemon::Daemon;

const ANA: &str = r"CN=Lima\, Ana (ops),CN=Users,DC=corp,DC=example";
const PASSWORD: &str = "Änderung-secret1";
/// Values of `userAccountControl`.
const ENABLED: &str = "512";
const DISABLED: &str = "514";
/// Values of `groupType`.
const SECURITY: &str = "-2147483646";
const DISTRIBUTION: &str = "2";

fn add_user(directory: &DirectoryServer, dn: &str, name: &str, principal: &str, password: &str) {
    let quoted: Vec<u8> =
        format!("\"{password}\"").encode_utf16().flat_map(u16::to_le_bytes).collect();
    directory.change(&format!(
        "dn: {dn}\nobjectClass: user\nsAMAccountName: {name}\nuserPrincipalName: {principal}\n\
         userAccountControl: {ENABLED}\nunicodePwd:: {}\n",
        STANDARD.encode(quoted)
    ));
}

fn add_group(directory: &DirectoryServer, name: &str, group_type: &str, member: &str) -> String {
    let dn = format!("CN={name},CN=Users,{BASE}");
    directory.change(&format!(
        "dn: {dn}\nobjectClass: group\nsAMAccountName: {name}\ngroupType: {group_type}\n\
         member: {member}\n"
    ));
    dn
}

#[test]
#[ignore = "needs Samba; `make nightly AREA=identity` installs it"]
fn a_domain_user_signs_in_with_each_form_of_the_name_until_they_are_disabled() {
    let directory = DirectoryServer::samba();
    let reader = format!("CN=reader,CN=Users,{BASE}");
    add_user(&directory, &reader, "reader", "reader@corp.example", "Reader-secret1");
    add_user(&directory, ANA, "alima", "ana.lima@example.org", PASSWORD);
    let backend = add_group(&directory, "Backend", SECURITY, ANA);
    add_group(&directory, "VM Operators", SECURITY, &backend);
    add_group(&directory, "Newsletter", DISTRIBUTION, ANA);
    let daemon = Daemon::start_with(&["--sim", "1"]);
    // A search from the domain's root also returns referrals.
    directory.connect(&daemon, "ad", &format!("{},{}", directory.ldap, directory.ldaps), &[]);
    for group in ["vm operators", "Domain Users", "Newsletter", "Domain Admins"] {
        map_group(&daemon, "ad", group);
    }
    let tested = daemon.run(&["provider", "test", "ad", "--user", "alima"]);
    assert!(tested.contains("Active Directory") && tested.contains("headoffice"), "{tested}");

    for spelling in ["ALima", "alima@corp.example", "ana.lima@example.org", r"HEADOFFICE\alima"] {
        assert_eq!(sign_in(&daemon, spelling, PASSWORD)["user"], "alima", "{spelling}");
    }
    for (user, password) in [("alima", ""), (r"OTHER\alima", PASSWORD), ("al*", PASSWORD)] {
        assert_eq!(sign_in(&daemon, user, password)["code"], "unauthenticated", "{user}");
    }
    let user = daemon.json(&["user", "show", "alima"]);
    assert_eq!(user["status"]["identity"]["groups"], json!(["Domain Users", "vm operators"]));

    let session = sign_in(&daemon, "alima", PASSWORD);
    let token = daemon.run(&["token", "create", "ci", "--user", "alima"]);
    assert!(lists_vms(&daemon, token.trim()));
    directory.modify(ANA, "replace", "userAccountControl", DISABLED);
    wait_until_blocked(&daemon, "alima", Some("the account is disabled"));
    directory.modify(ANA, "replace", "userAccountControl", ENABLED);
    wait_until_blocked(&daemon, "alima", None);
    assert!(!lists_vms(&daemon, access_token(&session)) && !lists_vms(&daemon, token.trim()));

    directory.modify(ANA, "replace", "pwdLastSet", "0");
    assert_eq!(sign_in(&daemon, "alima", PASSWORD)["detail"], "your password has expired");
    directory.modify(ANA, "replace", "accountExpires", "132000000000000000");
    wait_until_blocked(&daemon, "alima", Some("the account has expired"));
}

#[test]
#[ignore = "needs Samba; `make nightly AREA=identity` installs it"]
fn accounts_whose_state_is_unreadable_are_reported_and_hide_no_later_user() {
    /// The schema GUID of `userAccountControl`.
    const ATTRIBUTE: &str = "bf967a68-0de6-11d0-a285-00aa003049e2";
    let directory = DirectoryServer::samba();
    let dn = |name: &str| format!("CN={name},CN=Users,{BASE}");
    add_user(&directory, &dn("reader"), "reader", "reader@corp.example", "Reader-secret1");
    let daemon = Daemon::start_with(&["--sim", "1"]);
    directory.connect(&daemon, "ad", &directory.ldaps, &[]);
    map_group(&daemon, "ad", "Domain Users");
    let names = ["user1", "user2", "user3", "user4"];
    for name in names {
        add_user(&directory, &dn(name), name, &format!("{name}@corp.example"), PASSWORD);
        assert_eq!(sign_in(&daemon, name, PASSWORD)["user"], name);
    }
    for name in &names[..3] {
        let mut deny = Command::new("samba-tool");
        deny.args(["dsacl", "set", "--objectdn", &dn(name)]);
        deny.args(["--sddl", &format!("(OD;;RP;{ATTRIBUTE};;DU)")]);
        let output =
            deny.arg("--configfile").arg(directory.path("dc/etc/smb.conf")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    daemon.until(&["provider", "show", "ad"], "the error", |provider| {
        provider["status"]["sync_error"].to_string().contains("no readable userAccountControl")
    });
    assert_eq!(sign_in(&daemon, "user1", PASSWORD)["code"], "unavailable");
    directory.modify(&dn("user4"), "replace", "userAccountControl", DISABLED);
    wait_until_blocked(&daemon, "user4", Some("the account is disabled"));
}
