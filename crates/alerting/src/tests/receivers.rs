//! HTTP and SMTP servers on loopback that record what they receive.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

#[derive(Clone)]
pub enum Reply {
    Status(u16),
    Redirect(String),
    RetryAfter { status: u16, seconds: u32 },
    Hang,
    Smtp,
}

pub struct Receiver {
    pub url: String,
    received: UnboundedReceiver<String>,
    connections: Arc<AtomicUsize>,
}

impl Receiver {
    /// Gives the listed replies, and then accepts every request.
    pub async fn http(replies: Vec<Reply>) -> Self {
        Self::start("http", replies, Reply::Status(200)).await
    }

    pub async fn smtp() -> Self {
        Self::start("smtp+plain", Vec::new(), Reply::Smtp).await
    }

    async fn start(scheme: &str, replies: Vec<Reply>, then: Reply) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (sender, received) = mpsc::unbounded_channel();
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let reply = replies.get(counter.fetch_add(1, Ordering::SeqCst)).unwrap_or(&then);
                tokio::spawn(serve(BufReader::new(stream), reply.clone(), sender.clone()));
            }
        });
        Self { url, received, connections }
    }

    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// The next request, or the client's side of the next SMTP dialogue.
    pub async fn text(&mut self) -> String {
        tokio::time::timeout(Duration::from_mins(1), self.received.recv()).await.unwrap().unwrap()
    }

    pub async fn json(&mut self) -> Value {
        serde_json::from_str(self.text().await.split_once("\r\n\r\n").unwrap().1).unwrap()
    }
}

async fn serve(mut stream: BufReader<TcpStream>, reply: Reply, sender: UnboundedSender<String>) {
    let text = match reply {
        Reply::Smtp => read_mail(&mut stream).await,
        _ => read_request(&mut stream).await,
    };
    let _ = sender.send(text);
    let head = match reply {
        Reply::Status(status) => format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n"),
        Reply::Redirect(to) => format!("HTTP/1.1 307 X\r\nlocation: {to}\r\n\r\n"),
        Reply::RetryAfter { status, seconds } => {
            format!("HTTP/1.1 {status} X\r\nretry-after: {seconds}\r\n\r\n")
        }
        Reply::Hang => std::future::pending().await,
        Reply::Smtp => "250 queued\r\n221 bye\r\n".to_owned(),
    };
    let _ = stream.write_all(head.as_bytes()).await;
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

async fn read_until(stream: &mut BufReader<TcpStream>, text: &mut String, end: &str) {
    while stream.read_line(text).await.unwrap() > 0 && !text.ends_with(end) {}
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut text = String::new();
    read_until(stream, &mut text, "\r\n\r\n").await;
    let length = text.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    text + std::str::from_utf8(&body).unwrap()
}

async fn read_mail(stream: &mut BufReader<TcpStream>) -> String {
    let mut text = String::new();
    stream.write_all(b"220 test\r\n").await.unwrap();
    while stream.read_line(&mut text).await.unwrap() > 0 && !text.ends_with("DATA\r\n") {
        stream.write_all(b"250 ok\r\n").await.unwrap();
    }
    stream.write_all(b"354 go on\r\n").await.unwrap();
    read_until(stream, &mut text, "\r\n.\r\n").await;
    text
}
