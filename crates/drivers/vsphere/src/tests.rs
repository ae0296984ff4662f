//! The behaviour that the simulator lacks, against scripted responses: pages, slow and failing
//! tasks, and rejected logins.

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::*;

/// The expected text in a request, and the content of the response's body.
type Exchange = (&'static str, String);

/// Serves the exchanges in order, then closes. The task fails at an unexpected request.
async fn serve(exchanges: Vec<Exchange>) -> (Vsphere, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/ui/", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        for (expected, content) in exchanges {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut request).await.unwrap(), 0);
            }
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = (&mut stream).take(length.unwrap().parse().unwrap());
            body.read_to_string(&mut request).await.unwrap();
            assert!(request.starts_with("POST /sdk ") && request.contains(expected), "{request}");
            let response = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\n\
                 set-cookie: vmware_soap_session=\"s\"; Path=/\r\n\r\n\
                 <s:Envelope><s:Body>{content}</s:Body></s:Envelope>"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.unwrap().with_root_certificates(rustls::RootCertStore::empty());
    let endpoint = Endpoint { url, user: "u".into(), password: "a<b".into() };
    (Vsphere::new(endpoint, tls.with_no_client_auth()).unwrap(), server)
}

fn returns(expected: &'static str, value: &str) -> Exchange {
    (expected, format!("<Response><returnval>{value}</returnval></Response>"))
}

fn fails(expected: &'static str, class: &str) -> Exchange {
    (expected, format!("<s:Fault><detail><{class}Fault xsi:type=\"{class}\"/></detail></s:Fault>"))
}

fn after_login(exchanges: impl IntoIterator<Item = Exchange>) -> Vec<Exchange> {
    let login = [returns("<RetrieveServiceContent", ""), returns("<password>a&lt;b<", "")];
    login.into_iter().chain(exchanges).collect()
}

fn object(element: &str, class: &str, id: &str, content: &str) -> String {
    format!("<{element}>{}{content}</{element}>", reference("obj", class, id))
}

fn task(info: &str) -> Exchange {
    let property = format!("<propSet><name>info</name><val>{info}</val></propSet>");
    returns(">task-1<", &object("objects", "Task", "task-1", &property))
}

#[tokio::test]
async fn the_inventory_is_read_in_pages_and_then_only_its_changes() {
    let update = |expected, version: &str, rest: &str, id: &str, content: &str| {
        let object = object("objectSet", VM, id, content);
        returns(
            expected,
            &format!("<version>{version}</version><filterSet>{object}</filterSet>{rest}"),
        )
    };
    let set = |name: &str, value: &str| {
        format!("<changeSet><name>{name}</name><op>assign</op><val>{value}</val></changeSet>")
    };
    let (driver, server) = serve(after_login([
        returns("<CreateContainerView", "view"),
        returns("<CreatePropertyCollector", "collector"),
        returns("<CreateFilter", "filter"),
        update(
            "<version></version>",
            "1",
            "<truncated>true</truncated>",
            "vm-1",
            &set("name", "a"),
        ),
        update("<version>1<", "2", "", "vm-2", &set("name", "50%25 a%2fb")),
        update("<version>2<", "3", "", "vm-2", &set("config.hardware.numCPU", "4")),
        update("<version>3<", "4", "", "vm-1", "<kind>leave</kind>"),
    ]))
    .await;
    let first = driver.changes().await.unwrap();
    assert_eq!((first.complete, first.vms.len()), (true, 2));
    let second = driver.changes().await.unwrap();
    let changed = (second.complete, second.vms.len(), &*second.vms[0].name, second.vms[0].cpus);
    assert_eq!(changed, (false, 1, "50% a/b", 4));
    assert_eq!(driver.changes().await.unwrap().removed, ["vm-1"]);
    server.await.unwrap();
}

#[tokio::test]
async fn all_pages_of_a_retrieval_are_read() {
    let page = |id| object("objects", VM, id, "");
    let (driver, server) = serve(after_login([
        returns("<RetrievePropertiesEx", &format!("<token>t1</token>{}", page("vm-1"))),
        returns("<token>t1</token>", &page("vm-2")),
    ]))
    .await;
    let usage = driver.usage(&["vm-1".into(), "vm-2".into()]).await.unwrap();
    assert_eq!(usage.iter().map(|it| it.id.as_str()).collect::<Vec<_>>(), ["vm-1", "vm-2"]);
    server.await.unwrap();
}

#[tokio::test]
async fn a_task_outlives_its_session_and_reports_its_error() {
    let error = "<state>error</state><error><fault xsi:type=\"InsufficientMemoryResourcesFault\"/>\
                 <localizedMessage>The host has too little memory.</localizedMessage></error>";
    let mut exchanges = after_login([
        returns("<PowerOnVM_Task", "task-1"),
        task("<state>running</state>"),
        fails(">task-1<", "NotAuthenticated"),
    ]);
    exchanges.extend(after_login([task(error)]));
    let (driver, server) = serve(exchanges).await;
    let error = driver.power("vm-1", PowerAction::On).await.unwrap_err();
    let message = "vSphere reports InsufficientMemoryResources: The host has too little memory";
    assert_eq!((error.code, error.message.as_str()), (Code::Conflict, message));
    server.await.unwrap();
}

#[tokio::test]
async fn a_rejected_password_is_not_sent_again() {
    let exchanges = vec![returns("<RetrieveServiceContent", ""), fails("<Login", "InvalidLogin")];
    let (driver, server) = serve(exchanges).await;
    for _ in 0..3 {
        assert_eq!(driver.vm("vm-1").await.unwrap_err().code, Code::Unauthenticated);
    }
    server.await.unwrap();
}
