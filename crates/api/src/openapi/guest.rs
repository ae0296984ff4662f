//! Guest and node access: exec, files, logs, consoles, uploads and exports.

use serde_json::{Map, Value, json};

use super::operation::{LABEL, Operation, schema_ref};

const VM: &str = "/v1/projects/{project}/vms/{name}";
const CONTENT: &str = "/v1/projects/{project}/images/{name}/content";

pub(super) fn add(paths: &mut Map<String, Value>) {
    exec().at(paths, "post", &format!("{VM}/exec"));
    exec_stream().at(paths, "get", &format!("{VM}/exec"));
    read_directory().at(paths, "get", &format!("{VM}/directory"));
    make_directory().at(paths, "put", &format!("{VM}/directory"));
    pull().at(paths, "get", &format!("{VM}/files"));
    push().at(paths, "put", &format!("{VM}/files"));
    vm_logs().at(paths, "get", &format!("{VM}/logs"));
    node_logs().at(paths, "get", "/v1/nodes/{name}/logs");
    tickets().at(paths, "post", &format!("{VM}/tickets"));
    let replay = json!({ "type": "integer", "minimum": 0, "maximum": 1_048_576 });
    socket("serial", "Opens the serial console.")
        .query("replay", &replay, "Bytes of earlier output to send first. Default: 65536.")
        .at(paths, "get", &format!("{VM}/serial"));
    socket("screen", "Opens the graphical console (RFB).").at(
        paths,
        "get",
        &format!("{VM}/screen"),
    );
    export_volume().at(paths, "get", "/v1/projects/{project}/volumes/{name}/export");
    export_vm().at(paths, "get", &format!("{VM}/export"));
    upload().at(paths, "put", CONTENT);
    uploaded().at(paths, "get", CONTENT);
}

fn guest(id: &str, summary: &str) -> Operation {
    Operation::new("guests", id, summary).problems(&[404, 409, 422, 501, 504])
}

fn exec() -> Operation {
    guest("exec_vm", "Runs a program in the guest, through its guest agent.")
        .json_body(true, "ExecRequest")
        .json_response(200, "The program has exited.", "ExecResult")
}

fn exec_stream() -> Operation {
    guest("open_exec", "Runs a program in a Linux guest, with streamed input and output.")
        .describe(EXEC_STREAM)
        .response(101, "The WebSocket is open.", &[])
        .problems(&[426])
}

const EXEC_STREAM: &str = "A WebSocket. Text frames are JSON objects with a `type`. The client \
    sends `start` (`argv`, `env`, and `timeout` and `idle_timeout` in seconds), then binary frames \
    of input, `eof` and `signal` (`number`). The server sends `started`, binary frames of output \
    whose first byte is 1 for stdout or 2 for stderr, `ack` (`frames`) for input that was taken, \
    and finally `exit` (`code`) or `error` (`error`). Keep at most 16 input frames unacknowledged. \
    A disconnect sends SIGHUP to the program.";

fn read_directory() -> Operation {
    path_parameter(guest("read_directory", "Shows the type of a path in the guest."))
        .query("entries", &json!({ "type": "boolean" }), "Also list a directory's entries.")
        .json_response(200, "The path's type. Do not trust the entries' names.", "GuestListing")
}

fn make_directory() -> Operation {
    let mode = json!({ "type": "string", "pattern": "^0?[0-7]{3}$" });
    path_parameter(guest("make_directory", "Creates a directory in the guest, unless it exists."))
        .header(MODE_HEADER[0].0, &mode, "Permission bits in octal. Default: `755`.")
        .response(204, "The directory exists.", &[])
}

fn path_parameter(operation: Operation) -> Operation {
    operation.parameter(json!({
        "name": "path", "in": "query", "required": true,
        "description": "Absolute path in the guest, such as `/etc/hosts` or `C:\\hosts`.",
        "schema": { "type": "string", "pattern": "^(/|[A-Za-z]:[\\\\/])[^\\x00]*$", "maxLength": 4096 },
    }))
}

const MODE_HEADER: [(&str, &str); 1] = [(
    "NovaCron-File-Mode",
    "The file's permission bits in octal. Absent if the guest cannot report them.",
)];

fn pull() -> Operation {
    let content = [("application/octet-stream", Value::Null)];
    path_parameter(guest("pull_file", "Reads a file from the guest.")).response_with(
        200,
        "The file.",
        &content,
        &MODE_HEADER,
    )
}

fn push() -> Operation {
    let mode = "Permission bits in octal, such as `640`. Without this header a new file gets 644 \
                and an existing file keeps its mode.";
    path_parameter(guest("push_file", "Creates or replaces a file in the guest."))
        .header(MODE_HEADER[0].0, &json!({ "type": "string", "pattern": "^0?[0-7]{3}$" }), mode)
        .body(false, &[("application/octet-stream", Value::Null)])
        .response_with(204, "The file was written.", &[], &MODE_HEADER)
}

fn vm_logs() -> Operation {
    let source = json!({ "type": "string", "enum": ["serial", "qemu", "agent"] });
    let operation = guest("vm_logs", "Shows the VM's serial, hypervisor or node agent log.");
    log(operation.query("source", &source, "The log to read. Default: `serial`."))
}

fn node_logs() -> Operation {
    let summary = "Shows the log of a node's daemon since it started.";
    log(Operation::new("nodes", "node_logs", summary).describe(NODE_LOG).problems(&[404, 503]))
}

const NODE_LOG: &str = "The daemon's log, filtered by its log settings: the newest 10000 lines or \
    4 MiB. If one process simulates several nodes, each node shows the lines of its own agent and \
    those that belong to no node.";

fn log(operation: Operation) -> Operation {
    operation
        .query(
            "tail",
            &json!({ "type": "integer", "minimum": 0, "maximum": 67_108_864 }),
            "Number of bytes from the end of the log. Default: 65536.",
        )
        .query("follow", &json!({ "type": "boolean" }), "Keep streaming new output.")
        .response(200, "The log.", &[("text/plain", json!({ "type": "string" }))])
}

fn tickets() -> Operation {
    guest("create_ticket", "Creates a ticket that opens one WebSocket within 30 seconds.")
        .json_body(true, "TicketRequest")
        .json_response(201, "The ticket.", "Ticket")
}

fn socket(stream: &str, summary: &str) -> Operation {
    guest(&format!("open_{stream}"), summary)
        .describe("A WebSocket with binary frames. A ticket replaces other credentials.")
        .query("ticket", &json!({ "type": "string" }), "From `tickets`.")
        .response(101, "The WebSocket is open.", &[])
        .problems(&[426])
}

fn export_volume() -> Operation {
    let format = json!({ "type": "string", "enum": ["qcow2", "raw"] });
    Operation::new("volumes", "export_volume", "Exports a volume as one disk file.")
        .describe(EXPORT)
        .query("format", &format, "The file format. Default: `qcow2`.")
        .query("snapshot", &snapshot_name(), SNAPSHOT)
        .response(200, "The file.", &[("application/octet-stream", Value::Null)])
        .problems(&[404, 409, 422, 503, 507])
}

fn export_vm() -> Operation {
    guest("export_vm", "Exports a VM as one file that can be imported as an image.")
        .describe(EXPORT_VM)
        .query("snapshot", &snapshot_name(), SNAPSHOT)
        .response(200, "A tar archive.", &[("application/octet-stream", Value::Null)])
        .problems(&[503, 507])
}

/// With or without the VM's name.
fn snapshot_name() -> Value {
    json!({ "type": "string", "pattern": format!("^{LABEL}(\\.{LABEL})?$") })
}

const EXPORT_VM: &str = "A tar archive of the VM's definition and all its disks, without \
    passwords, CD-ROM media, UEFI variables and TPM state. Uploaded as an image, it becomes a \
    `bundle` with a `machine`, from which VMs can be created. The node builds the archive first, \
    which needs space for a copy of the disks until the download ends. The VM must be stopped \
    unless a snapshot is given.";
const EXPORT: &str = "The file has no backing file, and `Content-Length` gives its size. The node \
    builds it first, which needs space for a copy until the download ends. The VM must be stopped \
    unless a snapshot is given.";
const SNAPSHOT: &str = "A snapshot of the VM (`SNAPSHOT` or `VM.SNAPSHOT`) to export instead of \
    the current disk content.";

fn upload() -> Operation {
    let bytes = json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX });
    let from = json!({ "type": "string", "enum": ["descriptor"] });
    Operation::new("images", "upload_image", "Uploads the content of an image.")
        .describe(UPLOAD)
        .header("Upload-Offset", &bytes, "Offset of this part: the bytes received so far.")
        .header("Upload-Length", &bytes, "Total size in bytes; required with `Upload-Offset`.")
        .header("Upload-From", &from, "A file descriptor is passed over the unix socket.")
        .body(false, &[("application/octet-stream", Value::Null)])
        .json_response(200, "The part was received; more are expected.", "Uploaded")
        .json_response(202, "The upload is complete; the task tracks the import.", "Task")
        .problems(&[404, 409, 422, 501, 504, 507])
}

const UPLOAD: &str = "Without `Upload-Offset` the body is the whole image, and an interrupted \
    upload is discarded. With it the upload is resumable: received data is kept for a day if the \
    connection breaks or the server restarts. `GET` returns the offset of the next part. A part \
    at offset 0 restarts the upload. With `Upload-From` there is no body: the client passes a \
    file descriptor over the unix socket (`SCM_RIGHTS`, with the first bytes of the request), the \
    node reads the file, and the response is sent when the import has ended. The checksum may \
    then be set after the image is ready, unless `spec.sha256` is given.";

fn uploaded() -> Operation {
    Operation::new("images", "get_upload", "Shows the progress of an image upload.")
        .response_with(
            200,
            "The upload's progress.",
            &[("application/json", schema_ref("Uploaded"))],
            &[("Upload-Offset", "The same number as `offset`.")],
        )
        .problems(&[404, 409, 422])
}
