//! A daemon without QEMU, in a network namespace with one container engine.

use std::io::Write;
use std::process::{Output, Stdio};

use novacron_lab::ContainerHost;
use serde_json::{Value, json};

use crate::support::daemon::{Daemon, eventually, novacron};
use crate::support::debs;

/// Starts the engine of `driver`.
pub fn start_host(driver: &str) -> ContainerHost {
    start_engine(driver, false)
}

fn start_engine(driver: &str, remap_docker: bool) -> ContainerHost {
    let programs = debs::unpacked("containers", &ContainerHost::PACKAGES);
    let mut host = ContainerHost::start(&programs).unwrap();
    if driver == "docker" {
        host.start_docker(remap_docker).unwrap();
    }
    host
}

/// An image that serves its host name over HTTP, and exits cleanly on `SIGTERM`.
pub fn web_server() -> Value {
    let script = "trap 'exit 0' TERM; hostname > /tmp/index.html; httpd -h /tmp; \
                  echo guest is up; while :; do sleep 0.1; done";
    json!({"Cmd": ["sh", "-c", script], "User": "app", "Env": ["FROM=image"]})
}

pub struct Fixture {
    pub daemon: Daemon,
    pub host: ContainerHost,
    pub driver: &'static str,
}

impl Fixture {
    pub fn start(driver: &'static str) -> Self {
        Self::on(start_host(driver), driver)
    }

    /// As [`Self::start`], but Docker too runs its containers in a user namespace.
    pub fn with_user_namespaces(driver: &'static str) -> Self {
        Self::on(start_engine(driver, true), driver)
    }

    fn on(host: ContainerHost, driver: &'static str) -> Self {
        let settings = format!("[qemu]\nenabled = false\n{}", host.settings(driver));
        std::fs::write(host.path("novacron.toml"), settings).unwrap();
        Self { daemon: start_daemon(&host), host, driver }
    }

    /// Kills the daemon, runs `meanwhile`, and starts another daemon.
    pub fn restart_daemon(&mut self, meanwhile: impl FnOnce(&ContainerHost)) {
        self.daemon.kill();
        meanwhile(&self.host);
        let placeholder = Daemon::attach(self.daemon.data());
        let stopped = std::mem::replace(&mut self.daemon, placeholder);
        self.daemon = stopped.with_command(self.host.command(novacron().get_program()));
        self.daemon.up();
    }

    /// Imports [`web_server`] as the image `web`.
    pub fn import_web_server(&self) {
        let tar = self.host.build_image("web", &web_server()).unwrap();
        self.daemon.run(&["image", "import", tar.to_str().unwrap(), "--name", "web"]);
    }

    /// Launches a small container; `args` is split at blanks, and `stdin` is the command's input.
    pub fn try_launch(&self, args: &str, stdin: &str) -> Output {
        let mut command = self.daemon.command();
        command.args(["launch", "--driver", self.driver, "--cpus", "1", "--memory", "64MiB"]);
        command.args(args.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    pub fn launch(&self, args: &str) {
        let output = self.try_launch(args, "");
        assert!(output.status.success(), "{output:?}\n{}", self.daemon.log());
    }

    /// Runs a CLI command whose arguments are split at blanks.
    pub fn run(&self, args: &str) -> String {
        self.daemon.run(&args.split(' ').collect::<Vec<_>>())
    }

    pub fn sh(&self, vm: &str, script: &str) -> String {
        self.daemon.run(&["exec", vm, "--", "sh", "-c", script]).trim().to_owned()
    }

    /// Waits until a port on the node's loopback address serves `text`.
    pub fn wait_for_page(&self, port: u16, text: &str) {
        let page = || self.host.get(&format!("http://127.0.0.1:{port}/"));
        eventually(&format!("{text} on port {port}"), || page().is_ok_and(|it| it.contains(text)));
    }
}

fn start_daemon(host: &ContainerHost) -> Daemon {
    let settings = host.path("novacron.toml");
    let daemon = Daemon::stopped(&host.path("data"), &["--config", settings.to_str().unwrap()]);
    let mut daemon = daemon.with_command(host.command(novacron().get_program()));
    daemon.up();
    daemon
}

/// Generates one test per engine from each function that takes a [`Fixture`].
macro_rules! for_each_engine {
    ($($name:ident)*) => {
        $(mod $name {
            #[test]
            fn containerd() {
                super::$name(&mut super::Fixture::start("containerd"));
            }

            #[test]
            fn docker() {
                super::$name(&mut super::Fixture::start("docker"));
            }
        })*
    };
}

pub(super) use for_each_engine;
