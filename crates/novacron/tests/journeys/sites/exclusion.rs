//! A VM does not run at both sites once they can talk, and nothing takes its place at the old one.

use super::fixture::{Pair, fail_over, guests};
use crate::backup::boot_tests::names;

#[test]
fn a_scaling_group_keeps_the_members_that_another_site_has_taken_over() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("gold", "");
    east.line("template create gold --from gold");
    east.line("delete gold --yes");
    east.line("scaling-group create web --template gold --size 1 --max 1 --health-check running");
    pair.replicate();
    let members = names(east, &["list"]);

    fail_over(west, "");
    east.wait_until("diverged", "diverged");
    east.until(&["scaling-group", "show", "web"], "the cause", |group| {
        group.to_string().contains("holding member")
    });
    east.vm_until(&members[0], "a stop", |vm| vm["status"]["state"] == "stopped");

    east.line("scaling-group delete web --yes");
    assert_eq!(names(east, &["list"]), members);
    assert_eq!(guests(east), 0);
}
