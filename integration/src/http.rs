//! A blocking client for a broker's HTTP listener, without TLS. Each request has its own
//! connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use crate::{OttlaOptions, OttlaProcess};

const TIMEOUT: Duration = Duration::from_secs(120);

impl OttlaOptions {
    /// Opens the HTTP listener on a free port.
    pub fn with_http(self) -> Self {
        self.set("ottla.http.listener", "http://127.0.0.1:0")
    }
}

impl OttlaProcess {
    /// A client for the HTTP listener of the broker's latest start.
    #[track_caller]
    pub fn http(&self) -> Http {
        let log = self.log();
        let (_, rest) = log.rsplit_once("HTTP API at ").expect("an HTTP listener");
        Http::new(rest.split_whitespace().next().expect("a URL"))
    }
}

/// A base URL, and the headers for all requests.
#[derive(Clone, Debug)]
pub struct Http {
    url: String,
    headers: Vec<(String, String)>,
}

/// A whole response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: String,
    head: String,
}

impl Http {
    /// A client for `http://host:port`, which a prefix may follow.
    pub fn new(url: impl AsRef<str>) -> Self {
        let http = Self { url: url.as_ref().trim_end_matches('/').into(), headers: Vec::new() };
        http.header("Host", http.address_and_prefix().0).header("Content-Type", "application/json")
    }

    /// The base URL.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    fn address_and_prefix(&self) -> (&str, &str) {
        let (_, rest) = self.url.split_once("://").expect("a scheme");
        rest.split_at(rest.find('/').unwrap_or(rest.len()))
    }

    /// A copy that sends this header.
    pub fn header(&self, name: &str, value: &str) -> Self {
        let mut copy = self.clone();
        copy.headers.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
        copy.headers.push((name.to_owned(), value.to_owned()));
        copy
    }

    /// A copy that sends Basic credentials.
    pub fn login(&self, user: &str, password: &str) -> Self {
        let pair = BASE64_STANDARD.encode(format!("{user}:{password}"));
        self.header("Authorization", &format!("Basic {pair}"))
    }

    /// Sends a GET.
    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        self.send("GET", path, b"")
    }

    /// Sends a DELETE.
    #[track_caller]
    pub fn delete(&self, path: &str) -> Response {
        self.send("DELETE", path, b"")
    }

    /// Sends a POST.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.send("POST", path, body.to_string().as_bytes())
    }

    /// Sends a PUT.
    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> Response {
        self.send("PUT", path, body.to_string().as_bytes())
    }

    /// Sends a request that must get a response.
    #[track_caller]
    pub fn send(&self, method: &str, path: &str, body: &[u8]) -> Response {
        self.try_send(method, path, body).unwrap_or_else(|it| panic!("{method} {path}: {it}"))
    }

    /// Sends a request to a broker that may be down.
    pub fn try_send(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Response> {
        Response::read(&mut self.open(method, path, body)?)
    }

    /// Sends a request, and returns its connection with the response unread.
    pub fn open(&self, method: &str, path: &str, body: &[u8]) -> io::Result<BufReader<TcpStream>> {
        let mut stream = TcpStream::connect(self.address_and_prefix().0)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&self.encode(method, path, body))?;
        Ok(BufReader::new(stream))
    }

    /// The bytes of a request.
    pub fn encode(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let mut head = format!("{method} {}{path} HTTP/1.1\r\n", self.address_and_prefix().1);
        head.extend(self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        [format!("{head}Content-Length: {}\r\n\r\n", body.len()).as_bytes(), body].concat()
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    stream.lines().next().unwrap_or(Err(io::ErrorKind::UnexpectedEof.into()))
}

impl Response {
    /// Reads the next response of a connection.
    pub fn read(stream: &mut BufReader<TcpStream>) -> io::Result<Self> {
        let mut head = String::new();
        while !head.ends_with("\n\n") {
            head += &(read_line(stream)? + "\n");
        }
        let status = head.split(' ').nth(1).and_then(|it| it.parse().ok()).expect("a status");
        let response = Self { status, body: String::new(), head };
        let length = response.header("content-length").and_then(|it| it.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body)?;
        let mut has_chunks = response.header("transfer-encoding").is_some();
        while has_chunks {
            let size = u64::from_str_radix(&read_line(stream)?, 16).map_err(io::Error::other)?;
            stream.take(size).read_to_end(&mut body)?;
            read_line(stream)?;
            has_chunks = size > 0;
        }
        Ok(Self { body: String::from_utf8_lossy(&body).into_owned(), ..response })
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut pairs = self.head.lines().filter_map(|line| line.split_once(": "));
        pairs.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The cookies that this response gives a value, as a browser would send them back.
    pub fn cookies(&self) -> String {
        let set = self.head.lines().filter_map(|line| line.strip_prefix("set-cookie: "));
        let pairs = set.filter_map(|it| it.split(';').next()).filter(|it| !it.ends_with('='));
        pairs.collect::<Vec<_>>().join("; ")
    }

    /// The body as JSON; null if it is empty.
    #[track_caller]
    pub fn json(&self) -> Value {
        let text = if self.body.is_empty() { "null" } else { &self.body };
        text.parse().unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The JSON body of a response that must be a success.
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert!((200..300).contains(&self.status), "{}: {}", self.status, self.body);
        self.json()
    }
}
