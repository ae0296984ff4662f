//! Containers on managed networks.

use super::fixture::{Fixture, for_each_engine};

for_each_engine! {
    a_managed_network_is_ready_before_the_program_starts
}

fn a_managed_network_is_ready_before_the_program_starts(lab: &mut Fixture) {
    lab.import_web_server();
    lab.run("network create inner --subnet 10.7.0.0/24");
    lab.launch("web server --network inner --port 8080:80");
    lab.wait_for_page(8080, "server");
    // One attempt, as the program's first action, by the server's name.
    lab.launch("web client --network inner --restart never -- wget -qO- -T 20 http://server/");
    lab.daemon.wait_for_serial("client", "server\n", 1);
    lab.run("restart server");
    lab.wait_for_page(8080, "server");
}
