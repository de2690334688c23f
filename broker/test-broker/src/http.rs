//! A minimal HTTP client for the console's API and the gateways.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::server::Server;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Http {
    address: SocketAddr,
    /// Sent with every request.
    headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    head: String,
    pub body: Vec<u8>,
}

impl Http {
    /// A client of the console that the server's banner names.
    pub fn of(server: &mut Server) -> Self {
        Self::at(server, "console").with("X-Millstream-Request", "1")
    }

    /// A client of the port that has this label in the banner, such as `registry` or `rest`.
    pub fn at(server: &mut Server, label: &str) -> Self {
        server.until_banner();
        let banner = server.banner();
        let url = banner.lines().find_map(|line| line.trim_start().strip_prefix(label));
        let address = url.and_then(|url| url.split('/').nth(2)).expect("the port is served");
        let client = Self { address: address.parse().unwrap(), headers: Vec::new() };
        client.with("Host", address)
    }

    /// Sets a header, or removes it if the value is empty.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.retain(|(other, _)| other != name);
        client.headers.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        client
    }

    pub fn as_user(&self, user: &str, password: &str) -> Self {
        self.with("Authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    pub fn get(&self, path: &str) -> Response {
        self.send("GET", path, &Value::Null)
    }

    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.send("POST", path, body)
    }

    pub fn delete(&self, path: &str) -> Response {
        self.send("DELETE", path, &Value::Null)
    }

    /// A null body is left out.
    pub fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        self.send_on(self.connect(), method, path, body)
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("the control thread listens");
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    pub fn send_on(&self, mut stream: impl Read + Write, method: &str, path: &str, body: &Value) -> Response {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        stream.write_all((self.head(method, path, body.len()) + &body).as_bytes()).unwrap();
        Response::read(stream)
    }

    pub fn head(&self, method: &str, path: &str, body_bytes: usize) -> String {
        let mut head =
            format!("{method} {path} HTTP/1.1\r\nConnection: close\r\nContent-Length: {body_bytes}\r\n");
        self.headers.iter().for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
        head + "\r\n"
    }
}

/// Requests whose status is known.
impl Http {
    #[track_caller]
    pub fn json(&self, path: &str) -> Value {
        self.get(path).json()
    }

    #[track_caller]
    pub fn bytes(&self, path: &str) -> Vec<u8> {
        let response = self.get(path);
        assert_eq!(response.status, 200, "{}", response.text());
        response.body
    }

    #[track_caller]
    pub fn ok(&self, method: &str, path: &str, body: &Value) -> Value {
        self.send(method, path, body).json()
    }

    #[track_caller]
    pub fn fails(&self, method: &str, path: &str, body: &Value, status: u16, why: &str) {
        let response = self.send(method, path, body);
        let text = response.text();
        assert!(
            response.status == status && text.contains(why),
            "{method} {path}: {} {text}",
            response.status
        );
    }
}

impl Response {
    pub fn read(mut stream: impl Read) -> Self {
        let mut bytes = Vec::new();
        // A server that has not read the whole request resets the connection after its response.
        let ended = stream.read_to_end(&mut bytes);
        let end = bytes.windows(4).position(|it| it == b"\r\n\r\n");
        let end = end.unwrap_or_else(|| panic!("no response: {ended:?}"));
        let head = String::from_utf8(bytes[..end].to_vec()).unwrap();
        Self { status: head[9..12].parse().unwrap(), head, body: bytes.split_off(end + 4) }
    }

    /// `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body of a successful response.
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text());
        serde_json::from_slice(&self.body).unwrap()
    }

    /// The status and the code of an error, such as `404 not_found`.
    #[track_caller]
    pub fn error(&self) -> String {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let Some(code) = body["error"]["code"].as_str() else { panic!("not an error: {}", self.text()) };
        format!("{} {code}", self.status)
    }
}

/// Encodes a value for a query.
pub fn escape(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
