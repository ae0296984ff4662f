//! What the containers of a tenant reach through their host.

use std::io::{Read, Write};
use std::net::TcpListener;

use novacron_lab::Netns;

use super::fixture::{Fixture, web_server};

#[test]
fn a_tenants_container_leaves_only_by_the_default_link() {
    let lab = Fixture::start("containerd");
    let outside = Netns::create().unwrap();
    let links = format!(
        "ip link add wan up type veth peer name wan netns {name}
         ip link add san up type veth peer name san netns {name}
         ip address add 192.0.2.1/24 dev wan; ip address add 198.51.100.1/24 dev san
         ip route add default via 192.0.2.2",
        name = outside.name()
    );
    assert!(lab.host.command("sh").args(["-ec", &links]).status().unwrap().success());
    let addresses = "ip link set wan up; ip link set san up
        ip address add 192.0.2.2/24 dev wan; ip address add 198.51.100.2/24 dev san";
    outside.run(addresses).unwrap();

    let listener = outside.enter(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _closed =
                stream.read(&mut [0; 1024]).and(stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n"));
        }
    });
    lab.daemon.until(&["cluster", "members"], "the default link", |members| {
        members[0]["status"]["egress"]["links"][0] == "wan"
    });

    lab.run("organization create acme");
    lab.run("project create acme:shop");
    let image = lab.host.build_image("web", &web_server()).unwrap();
    let probe = "for host in 192.0.2.2 198.51.100.2; do
        timeout 5 wget -qO- http://$host/ && echo $host; done; true";
    for (project, expected) in
        [("acme:shop", "192.0.2.2\n"), ("default", "192.0.2.2\n198.51.100.2\n")]
    {
        lab.run(&format!("--project {project} image import {} --name web", image.display()));
        lab.launch(&format!("web client --project {project}"));
        let reached =
            lab.daemon.run(&["--project", project, "exec", "client", "--", "sh", "-c", probe]);
        assert_eq!(reached, expected, "{project}");
    }
}
