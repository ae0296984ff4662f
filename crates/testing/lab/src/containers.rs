//! containerd, Docker and a registry for tests and benchmarks. They have private sockets and
//! directories, and their own network, mount and cgroup namespaces.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::run_checked;
use crate::{Netns, PAUSE, TIMEOUT};

/// The user `alice` with [`ContainerHost::PASSWORD`].
const HTPASSWD: &str = "alice:$2b$04$KfiSXeUi/3qWTufl5qL90ugSlnSoFCAL72OGcRloKfJ3Z.IXULvMS";

/// Gives containerd its own `/run`, and puts its containers' cgroups below the current ones.
const ISOLATE: &str = r#"
    mount -t tmpfs tmpfs /run
    grep ' cgroup2\? ' /proc/mounts | while read -r _ path type options _; do
        umount "$path" && mount -t "$type" -o "$options" cgroup "$path"
    done
    exec containerd --config "$1""#;

/// A network namespace with container engines. Everything in it is killed when it is dropped.
#[derive(Debug)]
pub struct ContainerHost {
    /// containerd comes first.
    servers: Vec<Child>,
    netns: Netns,
    programs: PathBuf,
    dir: TempDir,
}

impl ContainerHost {
    /// The Debian packages that [`ContainerHost::start`] needs unpacked.
    pub const PACKAGES: [&str; 5] = ["containerd", "runc", "docker.io", "docker-registry", "tini"];
    /// The registry's address in the namespace.
    pub const REGISTRY: &str = "127.0.0.1:5000";
    pub const PASSWORD: &str = "s3cret:pw";

    /// Starts containerd. `programs` is the directory with the unpacked packages.
    pub fn start(programs: &Path) -> Result<Self> {
        let (netns, dir) = (Netns::create()?, tempfile::tempdir()?);
        let mut host = Self { servers: Vec::new(), netns, programs: programs.to_owned(), dir };
        // The root of a user namespace must reach its container's files.
        fs::set_permissions(host.dir.path(), PermissionsExt::from_mode(0o711))?;
        let root = host.dir.path().display().to_string();
        let config = format!(
            "version = 2\nroot = '{root}/containerd'\nstate = '{root}/containerd-state'\n\
             disabled_plugins = ['io.containerd.grpc.v1.cri', 'io.containerd.internal.v1.opt']\n\
             [grpc]\naddress = '{root}/containerd.sock'\n"
        );
        fs::write(host.path("containerd.toml"), config)?;
        let mut command = host.command("unshare");
        command.args(["--mount", "--cgroup", "sh", "-ec", ISOLATE, "sh"]);
        command.arg(host.path("containerd.toml"));
        host.serve("containerd", command, |host| host.ctr("default", &["version"]))?;
        Ok(host)
    }

    /// With `remap`, Docker runs its containers in a user namespace whose root is 200000.
    pub fn start_docker(&mut self, remap: bool) -> Result<()> {
        fs::write(self.path("subids"), "daemon:200000:65536\n")?;
        let config = json!({
            "userns-remap": if remap { "daemon" } else { "" },
            "hosts": [format!("unix://{}", self.socket("docker").display())],
            "containerd": self.socket("containerd"),
            "data-root": self.path("docker"),
            "exec-root": self.path("docker-state"),
            "pidfile": self.path("docker.pid"),
            "deprecated-key-path": self.path("docker-key.json"),
            "iptables": false,
        });
        fs::write(self.path("docker.json"), config.to_string())?;
        let mut command = self.command("nsenter");
        command.args(["--mount", "--cgroup", "--target", &self.servers[0].id().to_string()]);
        let script = r#"mount --bind "$1" /etc/subuid; mount --bind "$1" /etc/subgid
                        exec dockerd --config-file "$2""#;
        command
            .args(["sh", "-ec", script, "sh"])
            .args([self.path("subids"), self.path("docker.json")]);
        self.serve("docker", command, |host| host.docker(&["version"]))
    }

    /// Starts a registry that requires the user `alice`.
    pub fn start_registry(&mut self) -> Result<()> {
        fs::write(self.path("htpasswd"), HTPASSWD)?;
        let config = json!({
            "version": 0.1,
            "storage": {"filesystem": {"rootdirectory": self.path("registry")}},
            "http": {"addr": Self::REGISTRY},
            "auth": {"htpasswd": {"realm": "test", "path": self.path("htpasswd")}},
        });
        fs::write(self.path("registry.json"), config.to_string())?;
        let mut command = self.command("docker-registry");
        command.arg("serve").arg(self.path("registry.json"));
        self.serve("registry", command, |host| host.get(&format!("http://{}/", Self::REGISTRY)))
    }

    fn serve(
        &mut self,
        name: &str,
        mut command: Command,
        probe: impl Fn(&Self) -> Result<String>,
    ) -> Result<()> {
        let log_path = self.path(&format!("{name}.log"));
        let log = File::create(&log_path)?;
        let started = Instant::now();
        let mut server = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        while probe(self).is_err() {
            if server.try_wait()?.is_some() || started.elapsed() > TIMEOUT {
                self.servers.push(server);
                return Err(Error::other(format!("{name}: {}", fs::read_to_string(log_path)?)));
            }
            std::thread::sleep(PAUSE);
        }
        self.servers.push(server);
        Ok(())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The socket of `containerd` or `docker`.
    pub fn socket(&self, engine: &str) -> PathBuf {
        self.path(&format!("{engine}.sock"))
    }

    pub fn ctr_program(&self) -> PathBuf {
        self.programs.join("usr/bin/ctr")
    }

    /// The `[containers]` settings of a daemon with this driver.
    pub fn settings(&self, driver: &str) -> String {
        let (socket, ctr) = (self.socket(driver), self.ctr_program());
        let (socket, ctr, registry) = (socket.display(), ctr.display(), Self::REGISTRY);
        format!(
            "[containers]\n{driver} = '{socket}'\nctr = '{ctr}'\n\
             insecure_registries = ['{registry}']\n"
        )
    }

    /// A command in the network namespace. Unlike `ip netns exec`, it keeps the cgroups mounted.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let root = self.programs.display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.netns.name())).arg(program);
        command.env("PATH", format!("{root}/usr/bin:{root}/usr/sbin:{path}")).stdin(Stdio::null());
        command
    }

    /// Runs `ctr` in a containerd namespace.
    pub fn ctr(&self, namespace: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.ctr_program());
        command.arg("--address").arg(self.socket("containerd")).args(["--namespace", namespace]);
        run_checked(command.args(args))
    }

    pub fn docker(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.programs.join("usr/bin/docker"));
        command.arg("--config").arg(self.path("docker-client"));
        command.arg(format!("--host=unix://{}", self.socket("docker").display()));
        run_checked(command.args(args))
    }

    /// Fetches a URL in the namespace.
    pub fn get(&self, url: &str) -> Result<String> {
        run_checked(self.command("curl").args(["-fsS", "--noproxy", "*", "--max-time", "10", url]))
    }

    /// Builds a busybox image with these `config` fields, and returns its tar file.
    pub fn build_image(&self, name: &str, config: &Value) -> Result<PathBuf> {
        self.run_image_script(name, config, &[])?;
        Ok(self.path(&format!("{name}.tar")))
    }

    /// Like [`ContainerHost::build_image`], into the registry. Returns its reference.
    pub fn push_image(&self, name: &str, config: &Value) -> Result<String> {
        let url = format!("http://{}/v2/{name}", Self::REGISTRY);
        self.run_image_script(name, config, &[url, format!("alice:{}", Self::PASSWORD)])?;
        Ok(format!("{}/{name}", Self::REGISTRY))
    }

    fn run_image_script(&self, name: &str, config: &Value, more: &[String]) -> Result<String> {
        let mut command = self.command("sh");
        command.args(["-c", include_str!("containers/image.sh"), "sh"]).arg(self.path(name));
        run_checked(command.arg(config.to_string()).args(more))
    }
}

impl Drop for ContainerHost {
    /// A destructor cannot report failures.
    fn drop(&mut self) {
        // Containers have their own network namespaces.
        for namespace in ["novacron", "moby"] {
            for task in self.ctr(namespace, &["tasks", "ls", "-q"]).unwrap_or_default().lines() {
                let _ = self.ctr(namespace, &["tasks", "rm", "--force", task]);
            }
        }
        let inside = run_checked(Command::new("ip").args(["netns", "pids", self.netns.name()]));
        for pid in inside.unwrap_or_default().lines() {
            let _ = run_checked(Command::new("kill").args(["-KILL", pid]));
        }
        for server in &mut self.servers {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}
