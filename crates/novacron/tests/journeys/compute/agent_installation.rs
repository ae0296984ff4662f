//! A cloud image without a guest agent installs it, although its mirror is down at the first boot.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::daemon::{Daemon, guest};
use crate::support::web_server::{mirror_file, serve};

#[test]
fn the_installation_reports_its_failure_and_is_retried_after_a_reboot() {
    let parts = guest("cloudimage");
    let is_up = Arc::new(AtomicBool::new(false));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // The guest uses the server as its proxy, so that it resolves no name.
    let proxy = format!("http://10.0.2.2:{}", listener.local_addr().unwrap().port());
    let (mirror, is_serving) = (parts.join("mirror"), is_up.clone());
    serve(listener, None, move |url| {
        mirror_file(&mirror, url).filter(|_| is_serving.load(Ordering::Relaxed))
    });

    let daemon = Daemon::start();
    let user_data = daemon.data().with_file_name("user-data");
    let apt = format!(
        "{{path: /etc/apt/apt.conf.d/proxy, content: 'Acquire::http::Proxy \"{proxy}\";'}}"
    );
    fs::write(&user_data, format!("#cloud-config\nwrite_files: [{apt}]\n")).unwrap();
    daemon.run(&["image", "import", parts.join("disk.qcow2").to_str().unwrap(), "--name", "cloud"]);
    let mut launch = vec!["launch", "cloud", "web", "--cpus", "1", "--memory", "768MiB"];
    launch.extend(["--guest-agent", "install", "--cloud-init", user_data.to_str().unwrap()]);
    daemon.run(&launch);

    let deadline = Instant::now() + Duration::from_mins(10);
    while !daemon.run(&["show", "web"]).contains("installation failed and is retried") {
        assert!(Instant::now() < deadline, "{}", daemon.run(&["logs", "web"]));
        std::thread::sleep(Duration::from_secs(1));
    }
    let message = daemon.fails_with(6, &["exec", "web", "--boot-timeout", "1s", "--", "true"]);
    assert!(
        message.contains("cannot install its guest agent") && message.contains("404"),
        "{message}"
    );

    daemon.run(&["stop", "web", "--timeout", "3m"]);
    is_up.store(true, Ordering::Relaxed);
    daemon.run(&["start", "web"]);
    daemon.run(&["exec", "web", "--", "true"]);
    assert!(daemon.vm("web")["status"]["runtime"]["agent_installation"].is_null());
    daemon.wait_in_guest("web", "! find /etc /usr/local -name 'novacron-guest-agent*' | grep .");
}
