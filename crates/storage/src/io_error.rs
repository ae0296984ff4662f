//! Converts I/O errors into errors for users, with a separate code for a full disk.

use std::io::{Error as IoError, ErrorKind};
use std::path::Path;

use novacron_model::{Code, Error};

/// Returns a closure for `map_err` that calls [`from_io`].
pub fn at(path: &Path, operation: &'static str) -> impl FnOnce(IoError) -> Error {
    let path = path.to_owned();
    move |error| from_io(&path, operation, &error)
}

/// Converts an I/O error on `path`. `operation` is a verb, such as `read` or `write`.
pub fn from_io(path: &Path, operation: &str, error: &IoError) -> Error {
    let shown = path.display();
    let converted = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => full(path),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            Error::unavailable(format!("cannot {operation} {shown}: {error}"))
                .hint("the user that runs novacron needs to own the pool's directory")
        }
        _ => Error::internal(format!("cannot {operation} {shown}: {error}")),
    };
    converted.with_io_source(error)
}

/// The error for a pool whose disk is full.
pub fn full(path: &Path) -> Error {
    let message = format!("the disk of the pool is full (at {})", path.display());
    Error::new(Code::StorageFull, message).hint("remove volumes or images, or enlarge the disk")
}

/// The error for an unreadable image whose path would mean nothing to the user.
pub fn unreadable(error: &IoError) -> Error {
    Error::internal(format!("the image cannot be read: {error}")).with_io_source(error)
}

/// Whether a program's output reports a full disk.
pub fn is_no_space(output: &str) -> bool {
    output.contains("No space left on device") || output.contains("Disk quota exceeded")
}
