//! Builds the SOAP envelopes of the remote shell's requests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_xml::escape;
use uuid::Uuid;

const SHELL: &str = "http://schemas.microsoft.com/wbem/wsman/1/windows/shell";
const TRANSFER: &str = "http://schemas.xmlsoap.org/ws/2004/09/transfer";
const ADDRESSING: &str = "http://schemas.xmlsoap.org/ws/2004/08/addressing";

/// How long the host may wait before it responds.
pub const OPERATION_TIMEOUT_SECONDS: u64 = 20;

/// The idle timeout frees the shell of a gateway that has died. The default is two hours.
const NEW_SHELL: &str = "<rsp:Shell><rsp:InputStreams>stdin</rsp:InputStreams>\
    <rsp:OutputStreams>stdout stderr</rsp:OutputStreams>\
    <rsp:IdleTimeOut>PT120S</rsp:IdleTimeOut></rsp:Shell>";

/// Standard input is a pipe, and `cmd.exe` finds the program on the search path.
const COMMAND_OPTIONS: &str = "<w:OptionSet s:mustUnderstand=\"true\">\
    <w:Option Name=\"WINRS_CONSOLEMODE_STDIN\">FALSE</w:Option>\
    <w:Option Name=\"WINRS_SKIP_CMD_SHELL\">FALSE</w:Option></w:OptionSet>";

/// A request to the remote shell. `shell` and `command` are IDs from earlier responses.
#[derive(Debug)]
pub enum Request<'a> {
    Create,
    Command { shell: &'a str, program: &'a str, arguments: &'a [&'a str] },
    Send { shell: &'a str, command: &'a str, data: &'a [u8], end: bool },
    Receive { shell: &'a str, command: &'a str },
    Delete { shell: &'a str },
}

impl Request<'_> {
    /// The SOAP envelope of this request to the listener at `url`, with a new message ID.
    pub fn envelope(&self, url: &str) -> String {
        let (action, shell) = match self {
            Self::Create => (format!("{TRANSFER}/Create"), None),
            Self::Command { shell, .. } => (format!("{SHELL}/Command"), Some(*shell)),
            Self::Send { shell, .. } => (format!("{SHELL}/Send"), Some(*shell)),
            Self::Receive { shell, .. } => (format!("{SHELL}/Receive"), Some(*shell)),
            Self::Delete { shell } => (format!("{TRANSFER}/Delete"), Some(*shell)),
        };

        let selector = shell.map(escape).map_or_else(String::new, |id| {
            format!("<w:SelectorSet><w:Selector Name=\"ShellId\">{id}</w:Selector></w:SelectorSet>")
        });
        let options = if matches!(self, Self::Command { .. }) { COMMAND_OPTIONS } else { "" };
        let url = escape(url);
        let id = Uuid::now_v7();
        let body = self.body();

        format!(
            "<s:Envelope xmlns:s=\"http://www.w3.org/2003/05/soap-envelope\" \
             xmlns:a=\"{ADDRESSING}\" xmlns:w=\"http://schemas.dmtf.org/wbem/wsman/1/wsman.xsd\" \
             xmlns:rsp=\"{SHELL}\"><s:Header>\
             <a:Action s:mustUnderstand=\"true\">{action}</a:Action>\
             <w:Locale s:mustUnderstand=\"false\" xml:lang=\"en-US\"/>\
             <w:MaxEnvelopeSize s:mustUnderstand=\"true\">153600</w:MaxEnvelopeSize>\
             <a:MessageID>uuid:{id}</a:MessageID>\
             <w:OperationTimeout>PT{OPERATION_TIMEOUT_SECONDS}S</w:OperationTimeout>\
             <a:ReplyTo><a:Address s:mustUnderstand=\"true\">{ADDRESSING}/role/anonymous\
             </a:Address></a:ReplyTo>\
             <w:ResourceURI s:mustUnderstand=\"true\">{SHELL}/cmd</w:ResourceURI>\
             <a:To>{url}</a:To>{options}{selector}</s:Header><s:Body>{body}</s:Body></s:Envelope>"
        )
    }

    fn body(&self) -> String {
        match *self {
            Self::Create => NEW_SHELL.to_owned(),
            Self::Command { program, arguments, .. } => format!(
                "<rsp:CommandLine><rsp:Command>{}</rsp:Command>\
                 <rsp:Arguments>{}</rsp:Arguments></rsp:CommandLine>",
                escape(program),
                escape(arguments.join(" "))
            ),
            Self::Send { command, data, end, .. } => format!(
                "<rsp:Send><rsp:Stream CommandId=\"{}\" End=\"{end}\" Name=\"stdin\">{}\
                 </rsp:Stream></rsp:Send>",
                escape(command),
                STANDARD.encode(data)
            ),
            Self::Receive { command, .. } => format!(
                "<rsp:Receive><rsp:DesiredStream CommandId=\"{}\">stdout stderr\
                 </rsp:DesiredStream></rsp:Receive>",
                escape(command)
            ),
            Self::Delete { .. } => String::new(),
        }
    }
}
