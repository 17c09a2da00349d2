//! OAUTHBEARER against a mock identity provider.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::{self, JoinHandle};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use ottla_integration::OttlaProcess;
use ottla_integration::raw::now_ms;
use ottla_integration::tools::{Java, or_skip};
use ottla_integration::wait::wait_for;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

use super::{Home, LIMIT, SECRET, options};

/// Serves `/keys` and `/token`. Its key is derived from a number; 0 stops the server.
struct Provider {
    address: SocketAddr,
    key: Arc<AtomicU8>,
    thread: Option<JoinHandle<()>>,
}

fn key_pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).expect("a seed")
}

fn token(key: u8, audience: &str) -> String {
    let now = now_ms() / 1000;
    let header = json!({"alg": "EdDSA", "kid": key.to_string()});
    let claims = json!({"sub": "app", "iss": "idp", "aud": audience, "iat": now, "exp": now + 600});
    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(key_pair(key).sign(signed.as_bytes())))
}

fn respond(mut stream: &TcpStream, key: u8) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let length = head
        .iter()
        .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let (head, client) = (head.join("\n"), BASE64_STANDARD.encode(format!("app:{SECRET}")));
    let (status, body) = if head.starts_with("GET /keys ") {
        let x = BASE64.encode(key_pair(key).public_key());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x});
        ("200 OK", json!({"keys": [key]}))
    } else if head.starts_with("POST /token ") && head.contains(&client) {
        ("200 OK", json!({"access_token": token(key, "kafka")}))
    } else {
        ("401 Unauthorized", json!({}))
    };
    let body = body.to_string();
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

impl Provider {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (address, key) = (listener.local_addr().expect("bound"), Arc::new(AtomicU8::new(1)));
        let current = Arc::clone(&key);
        let thread = thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match current.load(Ordering::Relaxed) {
                    0 => return,
                    key => _ = respond(&stream, key),
                }
            }
        });
        Self { address, key, thread: Some(thread) }
    }

    fn broker(&self) -> OttlaProcess {
        options("OAUTHBEARER")
            .set("sasl.oauthbearer.jwks.endpoint.url", format!("http://{}/keys", self.address))
            .set("sasl.oauthbearer.expected.issuer", "idp")
            .set("sasl.oauthbearer.expected.audience", "kafka")
            .start()
    }

    /// Client settings that both Java and Ottla understand.
    fn settings(&self, secret: &str) -> String {
        let package = "org.apache.kafka.common.security.oauthbearer";
        format!(
            "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://{}/token\n\
             sasl.login.callback.handler.class={package}.OAuthBearerLoginCallbackHandler\n\
             sasl.jaas.config={package}.OAuthBearerLoginModule required clientId=\"app\" \
             clientSecret=\"{secret}\";",
            self.address
        )
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.key.store(0, Ordering::Relaxed);
        // A connection wakes the thread.
        drop(TcpStream::connect(self.address));
        drop(self.thread.take().map(JoinHandle::join));
    }
}

#[test]
fn tokens_are_checked_and_a_rotated_key_is_found() {
    let (home, provider) = (Home::new(), Provider::start());
    let broker = provider.broker();
    let list = |settings: &str| {
        home.ottla(&format!(
            "topics --list {}",
            home.client("client", &broker.bootstrap(), settings)
        ))
    };
    let list_with = |token: &str| {
        let path = home.write("token", token);
        let key = "sasl.oauthbearer.token.endpoint.url";
        list(&format!("sasl.mechanism=OAUTHBEARER\n{key}=file://{}", path.display()))
    };
    list(&provider.settings(SECRET)).unwrap();
    assert!(list(&provider.settings("wrong")).unwrap_err().contains("401"));
    let foreign = token(1, "another-service");
    list_with(&foreign).unwrap_err();
    wait_for("the log line", LIMIT, || broker.log().contains("audience is not").then_some(()));
    assert!(foreign.split('.').all(|part| !broker.log().contains(part)));

    provider.key.store(2, Ordering::Relaxed);
    wait_for("the new key", LIMIT, || list_with(&token(2, "kafka")).ok());
    list_with(&token(1, "kafka")).unwrap_err();
    drop(provider);
    list_with(&token(2, "kafka")).unwrap();
}

#[test]
fn the_java_client_logs_in_with_a_token() {
    let Some(java) = or_skip(Java::fetch()) else { return };
    let (home, provider) = (Home::new(), Provider::start());
    let broker = provider.broker();
    let client = home.client("client", &broker.bootstrap(), &provider.settings(SECRET));
    let allowed = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls";
    let mut command = java.program("org.apache.kafka.tools.TopicCommand");
    command.env("JAVA_TOOL_OPTIONS", format!("{allowed}=http://{}/token", provider.address));
    home.execute(command.arg("--list").args(client.split_whitespace())).unwrap();
}
