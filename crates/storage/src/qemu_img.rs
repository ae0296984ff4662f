//! Runs `qemu-img` with explicit formats and with limits on memory, CPU, output size and time. The
//! process is killed if its caller is cancelled or the daemon dies. Errors include its output.

mod bitmaps;
mod flatten;
mod write_disk;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use novacron_base::process::die_with_parent;
use novacron_base::tool::{Limit, LoggedRun};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use uuid::Uuid;

pub use self::bitmaps::StoredBitmap;
pub use self::flatten::Layers;
pub use self::write_disk::DiskCopy;
use super::qcow2::check_external_files;
use super::{BackingImage, Percent, io_error, keys, layers};

/// Address space: caches and thread stacks of a conversion fit several times.
const MEMORY_MAX: u64 = 4 << 30;
/// A disk is expected to be read and written with at least this rate (bytes per second).
const RATE_MIN: u64 = 10 << 20;
const TIMEOUT: Duration = Duration::from_mins(10);
/// How many bytes of its output are kept.
const OUTPUT_MAX: u64 = 4096;

/// The `qemu-img` binary on this host.
#[derive(Debug, Clone)]
pub struct QemuImg {
    program: PathBuf,
}

impl Default for QemuImg {
    fn default() -> Self {
        Self::new("qemu-img")
    }
}

/// A disk format, as `qemu-img -f` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Qcow2,
    Raw,
    Vmdk,
    Vhdx,
    Vhd,
    Vdi,
    Qed,
    /// QCOW version 1.
    Qcow,
    Parallels,
}

impl Format {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Qcow2 => "qcow2",
            Self::Raw => "raw",
            Self::Vmdk => "vmdk",
            Self::Vhdx => "vhdx",
            Self::Vhd => "vpc",
            Self::Vdi => "vdi",
            Self::Qed => "qed",
            Self::Qcow => "qcow",
            Self::Parallels => "parallels",
        }
    }

    /// Whether this format's tables are first read, and thus validated, during conversion.
    fn is_unchecked(self) -> bool {
        !matches!(self, Self::Qcow2 | Self::Raw)
    }
}

impl From<DiskFormat> for Format {
    fn from(format: DiskFormat) -> Self {
        match format {
            DiskFormat::Qcow2 => Self::Qcow2,
            DiskFormat::Raw => Self::Raw,
        }
    }
}

/// The parameters of [`QemuImg::copy`].
#[derive(Debug)]
pub struct Copy<'a> {
    pub from: &'a Path,
    pub to: &'a Path,
    pub format: DiskFormat,
    /// The backing image of both disks.
    pub image: Option<&'a BackingImage>,
    /// The tag of the snapshot to copy. A snapshot does not change while a guest writes to the
    /// disk, so the guest's lock is bypassed. Without a snapshot, a disk in use is rejected.
    pub snapshot: Option<Uuid>,
    /// The size of the new disk.
    pub size: Bytes,
    /// The keys of `from` and of `to`, for those that are encrypted.
    pub keys: [Option<&'a VolumeKey>; 2],
}

impl Copy<'_> {
    fn arguments(&self) -> Vec<OsString> {
        let image = self.image.map(|image| (image.path.as_path(), image.format));

        let mut args = Vec::from(
            ["convert", "-p", "-n", "--image-opts", "--target-image-opts"].map(OsString::from),
        );
        if let Some(tag) = self.snapshot {
            args.extend(["-U".into(), "-l".into(), format!("snapshot.name={tag}").into()]);
        }
        args.extend(empty_target_arguments(image).into_iter().map(OsString::from));

        for (path, key) in [self.from, self.to].into_iter().zip(self.keys) {
            let options = layers::options((path, self.format), image) + &keys::options(key);
            args.push(options.into());
        }
        args
    }
}

/// The arguments that make `convert` skip what its new target already reads as.
///
/// With a `backing` image, which must be the source's too, that is the image. Zeros must then be
/// written, because they hide its data.
fn empty_target_arguments(backing: Option<(&Path, DiskFormat)>) -> Vec<&OsStr> {
    match backing {
        Some((path, format)) => {
            vec!["-B".as_ref(), path.as_os_str(), "-F".as_ref(), format.as_str().as_ref()]
        }
        None => vec!["--target-is-zero".as_ref()],
    }
}

/// The result of `check` for a usable disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Clean,
    /// Some clusters are leaked; the data is intact.
    Leaks,
}

impl QemuImg {
    /// A path, or a name that is looked up in `PATH`.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self { program: program.into() }
    }

    /// First line of `--version`, such as `qemu-img version 10.0.2 (…)`.
    pub async fn version(&self) -> Result<String> {
        let result = self.run(&[OsStr::new("--version")], Limits::small(), &mut |_| ()).await?;
        let line = result.stdout.lines().next().unwrap_or_default().to_owned();
        result.succeeded(&line)?;
        Ok(line)
    }

    /// Verifies the tables of a qcow2 disk.
    pub async fn check(&self, path: &Path) -> Result<Check> {
        let size = tokio::fs::metadata(path).await.map_err(io_error::at(path, "read"))?.len();
        let limits = Limits { output: 0, time: time_limit(size) };

        let args = ["check", "-q", "-f", "qcow2"].map(OsStr::new);
        let args = [args.as_slice(), &[path.as_os_str()]].concat();
        let result = self.run(&args, limits, &mut |_| ()).await?;

        // The exit codes are those of qemu-img's manual.
        match result.status.code() {
            Some(0) => Ok(Check::Clean),
            Some(3) => Ok(Check::Leaks),
            Some(2) => Err(Error::invalid("spec.source", "the image's tables are damaged")
                .hint("run `qemu-img check FILE` on the original for details")),
            _ => Err(result.failure("check")),
        }
    }

    /// Converts `from` into a new file, without syncing. `progress` receives percentages.
    pub async fn convert(
        &self,
        (path, format): (&Path, Format),
        to: (&Path, Format),
        size: Bytes,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()> {
        let mut options = layers::file_options(path, format.as_str());
        if format == Format::Vhd {
            // For some producers QEMU derives the size from the CHS geometry, which loses the end.
            options.push_str(",force_size_calc=current_size");
        }

        self.convert_options((&options, format), to, size, progress).await
    }

    /// Like [`Self::convert`], for a source that QEMU opens with these options.
    pub async fn convert_options(
        &self,
        (options, source_format): (&str, Format),
        (target, target_format): (&Path, Format),
        size: Bytes,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()> {
        let limits = Limits { output: max_file_size(size), time: time_limit(size.0) };
        let args = ["convert", "-p", "-O", target_format.as_str(), "--image-opts", options]
            .map(OsStr::new);
        let args = [args.as_slice(), &[target.as_os_str()]].concat();
        let result = self.run(&args, limits, progress).await?;

        if io_error::is_no_space(&result.stderr) {
            return Err(io_error::full(target));
        }
        if !result.status.success() && source_format.is_unchecked() {
            let message = format!("the image's disk cannot be read: {}", result.error_line());
            return Err(Error::invalid("spec.source", message)
                .hint("the file is damaged or truncated; compare it with the original"));
        }
        result.succeeded("convert")
    }

    /// Copies a disk's own clusters into an empty disk with the same format and backing image,
    /// without syncing. `progress` receives percentages.
    pub async fn copy(&self, copy: &Copy<'_>, progress: Percent<'_>) -> Result<()> {
        check_external_files((copy.from, copy.format), copy.image.is_some())?;

        let limits = Limits { output: max_file_size(copy.size), time: time_limit(copy.size.0) };
        let args = copy.arguments();
        let args: Vec<&OsStr> = args.iter().map(OsString::as_os_str).collect();
        let result = self.run_with_keys(&args, &copy.keys, limits, progress).await?;

        if io_error::is_no_space(&result.stderr) {
            return Err(io_error::full(copy.to));
        }
        result.succeeded("convert")
    }

    /// Grows a qcow2 disk that is not in use, without syncing, and removes its inconsistent dirty
    /// bitmaps. `qemu-img` writes the new tables first and the header last, so a crash leaves
    /// either the old size or the new one.
    pub async fn grow(&self, path: &Path, size: Bytes, key: Option<&VolumeKey>) -> Result<()> {
        let may_name_backing_file = true;
        check_external_files((path, DiskFormat::Qcow2), may_name_backing_file)?;

        // QEMU refuses to resize a disk that has an inconsistent bitmap.
        self.remove_bitmaps(path, key, |bitmap| !bitmap.consistent).await?;

        let length = tokio::fs::metadata(path).await.map_err(io_error::at(path, "read"))?.len();
        // `output` limits the file size that `qemu-img` may reach. A resize adds only qcow2 tables,
        // which get 0.1% of the new size and 64 MiB on top of the file's current length.
        let output = length.saturating_add(size.0 / 1000).saturating_add(64 << 20);
        let limits = Limits { output, time: TIMEOUT };

        // A compromised QEMU can name any host file as the backing file. If that is larger than the
        // disk, the resize copies a cluster of it into the disk. So an empty backing file overrides
        // the name. The result is the same as with the volume's base image, which is never larger
        // than the disk.
        let disk = top_layer(path, key) + EMPTY_BACKING_FILE;
        let bytes = size.0.to_string();
        let args = ["resize", "-q", "--image-opts", &disk, &bytes].map(OsStr::new);
        let result = self.run_with_keys(&args, &[key], limits, &mut |_| ()).await?;

        if io_error::is_no_space(&result.stderr) {
            return Err(io_error::full(path));
        }
        result.succeeded("resize")
    }

    /// Changes the backing file name of a qcow2 disk that is not in use, without syncing. The new
    /// backing image must have the same content as the old one.
    pub async fn rebase(
        &self,
        path: &Path,
        (name, format): (&str, DiskFormat),
        key: Option<&VolumeKey>,
    ) -> Result<()> {
        let may_name_backing_file = true;
        check_external_files((path, DiskFormat::Qcow2), may_name_backing_file)?;

        let length = tokio::fs::metadata(path).await.map_err(io_error::at(path, "read"))?.len();
        let limits = Limits { output: length.saturating_add(64 << 20), time: TIMEOUT };

        let format = format.as_str();
        let disk = top_layer(path, key);
        let args = ["rebase", "-q", "-u", "-F", format, "-b", name, "--image-opts", &disk];
        self.run_with_keys(&args.map(OsStr::new), &[key], limits, &mut |_| ())
            .await?
            .succeeded("rebase")
    }

    /// Rebuilds the refcounts of a qcow2 disk that is not in use, without syncing.
    pub async fn recount(
        &self,
        path: &Path,
        image: Option<&BackingImage>,
        key: Option<&VolumeKey>,
    ) -> Result<()> {
        check_external_files((path, DiskFormat::Qcow2), image.is_some())?;

        let length = tokio::fs::metadata(path).await.map_err(io_error::at(path, "read"))?.len();
        let limits = Limits { output: max_file_size(Bytes(length)), time: time_limit(length) };

        let image = image.map(|image| (image.path.as_path(), image.format));
        let layers = layers::options((path, DiskFormat::Qcow2), image) + &keys::options(key);
        let args = ["check", "-q", "-r", "all", "--image-opts", &layers].map(OsStr::new);
        self.run_with_keys(&args, &[key], limits, &mut |_| ()).await?.succeeded("check")
    }

    async fn run(
        &self,
        args: &[&OsStr],
        limits: Limits,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<ProcessOutput> {
        self.run_with_keys(args, &[], limits, progress).await
    }

    /// Runs `qemu-img` within `limits`, and returns its output whatever its exit status. The first
    /// of `args` is the subcommand. `keys` has `None` for a disk that is not encrypted. `progress`
    /// receives percentages.
    async fn run_with_keys(
        &self,
        args: &[&OsStr],
        keys: &[Option<&VolumeKey>],
        limits: Limits,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<ProcessOutput> {
        // The keys' options belong between the subcommand and its operands.
        let mut command = Command::new(&self.program);
        command.args(args.first());
        keys::pass(&mut command, keys.iter().flatten().copied())?;
        command.args(args.iter().skip(1)).envs(TOOL_ENVIRONMENT).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        die_with_parent(&mut command);

        let _logged = LoggedRun::start(command.as_std(), Limit::After(limits.time));
        let mut child = command.spawn().map_err(|error| self.spawn_error(error))?;
        limits.apply_to(&child)?;

        // Both pipes are read at once, because the child blocks when either is full.
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let mut ignore_progress = |_| ();
        let completion = async {
            let (stdout, stderr) = tokio::join!(
                read_output(stdout, progress),
                read_output(stderr, &mut ignore_progress)
            );
            child.wait().await.map(|status| ProcessOutput { status, stdout, stderr })
        };

        // After a timeout, dropping the child kills it.
        match timeout(limits.time, completion).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(error)) => Err(Error::internal(format!("cannot wait for qemu-img: {error}"))),
            Err(_) => Err(Error::new(
                Code::Timeout,
                format!("qemu-img did not finish in {} s and was killed", limits.time.as_secs()),
            )),
        }
    }

    fn spawn_error(&self, error: impl std::error::Error + Send + Sync + 'static) -> Error {
        let program = self.program.display();
        Error::unsupported(format!("`{program}` cannot be run: {error}"))
            .hint("on Debian: sudo apt install qemu-utils")
            .with_source(error)
    }
}

/// The environment of `qemu-img` and `qemu-nbd`. They allocate a buffer for each request, which
/// glibc would otherwise return to the kernel and fault in again.
pub const TOOL_ENVIRONMENT: [(&str, &str); 2] = [
    ("LC_ALL", "C"),
    ("GLIBC_TUNABLES", "glibc.malloc.mmap_threshold=16777216:glibc.malloc.trim_threshold=67108864"),
];

/// Options that replace the backing file of a qcow2 disk. QEMU has deprecated an empty `backing`.
const EMPTY_BACKING_FILE: &str = ",backing.driver=raw,backing.file.driver=host_device,\
    backing.file.filename=/dev/null,backing.file.locking=off";

/// The options for a qcow2 disk, without those for its backing image.
fn top_layer(path: &Path, key: Option<&VolumeKey>) -> String {
    layers::own_options((path, DiskFormat::Qcow2)) + &keys::options(key)
}

/// The file size limit for a disk of `size`. qcow2 tables take about 1/8000 of the content.
fn max_file_size(size: Bytes) -> u64 {
    size.0.saturating_add(size.0 / 1000).saturating_add(64 << 20)
}

fn time_limit(bytes: u64) -> Duration {
    TIMEOUT + Duration::from_secs(bytes / RATE_MIN)
}

struct ProcessOutput {
    status: ExitStatus,
    stdout: String,
    stderr: String,
}

impl ProcessOutput {
    fn succeeded(&self, operation: &str) -> Result<()> {
        if self.status.success() { Ok(()) } else { Err(self.failure(operation)) }
    }

    /// Whether the disk lacks the internal snapshot that the command names.
    fn is_missing_snapshot(&self) -> bool {
        self.stderr.contains("Can't find snapshot")
    }

    /// The first non-empty line of stderr, without the program name.
    fn error_line(&self) -> &str {
        let error_line =
            self.stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
        error_line.strip_prefix("qemu-img: ").unwrap_or(error_line)
    }

    fn failure(&self, operation: &str) -> Error {
        let error_line = self.error_line();
        if error_line.is_empty() {
            return Error::internal(format!("qemu-img {operation} ended with {}", self.status));
        }
        Error::internal(format!("qemu-img {operation} failed: {error_line}"))
    }
}

struct Limits {
    /// The maximum size in bytes of a file that the process may write.
    output: u64,
    time: Duration,
}

impl Limits {
    fn small() -> Self {
        Self { output: 0, time: Duration::from_secs(30) }
    }

    /// Applies the limits. The child runs briefly without them, before it has opened anything.
    fn apply_to(&self, child: &Child) -> Result<()> {
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let Some(pid) = pid else { return Ok(()) };

        let limits = [
            (Resource::As, MEMORY_MAX),
            (Resource::Fsize, self.output),
            (Resource::Cpu, self.time.as_secs()),
            (Resource::Core, 0),
        ];
        for (resource, value) in limits {
            let limit = Rlimit { current: Some(value), maximum: Some(value) };
            match prlimit(Some(pid), resource, limit) {
                // `SRCH` means that the child has already exited.
                Ok(_) | Err(Errno::SRCH) => (),
                Err(error) => {
                    return Err(Error::internal(format!("qemu-img cannot be limited: {error}")));
                }
            }
        }
        Ok(())
    }
}

/// Reads a stream to its end, keeps the start, and reports qemu-img's progress (`(12.34/100%)`).
async fn read_output(
    from: Option<impl AsyncRead + Unpin>,
    progress: &mut (dyn FnMut(u64) + Send),
) -> String {
    let Some(mut from) = from else { return String::new() };

    let mut kept = Vec::new();
    let mut buffer = [0; 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let chunk = String::from_utf8_lossy(&buffer[..count]);
        if let Some(percent) = chunk.rsplit('(').next().and_then(parse_percent) {
            progress(percent);
        }

        if (kept.len() as u64) < OUTPUT_MAX {
            kept.extend_from_slice(&buffer[..count]);
        }
    }
    String::from_utf8_lossy(&kept).into_owned()
}

fn parse_percent(text: &str) -> Option<u64> {
    let (number, _) = text.split_once("/100%")?;
    let integer_part = number.split('.').next()?;
    integer_part.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_resize_copies_nothing_from_the_file_that_the_header_names() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("foreign"), "secret".repeat(1 << 20)).unwrap();

        // The disk ends within a cluster.
        let disk = dir.path().join("disk");
        let mut create = std::process::Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-b", "foreign", "-F", "raw"]);
        assert!(create.arg(&disk).arg("1025K").status().unwrap().success());

        QemuImg::default().grow(&disk, Bytes::mib(8), None).await.unwrap();
        assert!(!String::from_utf8_lossy(&std::fs::read(disk).unwrap()).contains("secret"));
    }
}
