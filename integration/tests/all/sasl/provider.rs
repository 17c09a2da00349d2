//! A mock identity provider, which serves its keys and tokens over HTTP or HTTPS.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::{self, JoinHandle};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64};
use ottla_integration::OttlaOptions;
use ottla_integration::raw::now_ms;
use ottla_tls::{Acceptor, TlsSettings};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::SECRET;

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
/// The key number for which the provider publishes an empty key set.
pub(super) const NO_KEY: u8 = u8::MAX;

/// Serves `/keys`, a redirect to it at `/moved`, and `/token` to the client `app`. Under
/// `/openid` it is an OpenID provider, whose authorization codes are the ID tokens themselves.
pub(super) struct Provider {
    address: SocketAddr,
    scheme: &'static str,
    /// The number from which the signing key is derived; 0 stops the server.
    key: Arc<AtomicU8>,
    thread: Option<JoinHandle<()>>,
}

fn key_pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).expect("a seed")
}

/// A token for the user `app`. A new provider has the key 1.
pub(super) fn token(key: u8, audience: &str) -> String {
    token_with(key, &json!({"aud": audience}))
}

/// Like [`token`], with further or other claims.
pub(super) fn token_with(key: u8, changed: &Value) -> String {
    let now = now_ms() / 1000;
    let header = json!({"alg": "EdDSA", "kid": key.to_string()});
    let mut claims = json!({"sub": "app", "iss": "idp", "iat": now, "exp": now + 600});
    for (name, value) in changed.as_object().expect("claims") {
        claims[name] = value.clone();
    }
    let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(key_pair(key).sign(signed.as_bytes())))
}

/// The OAuth login module with `options`.
pub(super) fn module(options: &str) -> String {
    format!("{PACKAGE}.OAuthBearerLoginModule required {options};")
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, key: u8) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    let length = head
        .lines()
        .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut form = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut form).await?;
    let client = BASE64_STANDARD.encode(format!("app:{SECRET}"));
    let (status, body) = if head.starts_with("GET /keys ") && key == NO_KEY {
        ("200 OK", json!({"keys": []}))
    } else if head.starts_with("GET /keys ") {
        let x = BASE64.encode(key_pair(key).public_key());
        let key = json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x});
        ("200 OK", json!({"keys": [key]}))
    } else if head.starts_with("GET /moved ") {
        ("302 Found\r\nLocation: /keys", json!({}))
    } else if head.starts_with("POST /token ") && head.contains(&client) {
        ("200 OK", json!({"access_token": token(key, "kafka")}))
    } else if head.starts_with("GET /openid/.well-known/") {
        let head = head.to_ascii_lowercase();
        let host = head.lines().find_map(|it| it.strip_prefix("host: ")).expect("a host");
        let url = |path| format!("http://{host}/{path}");
        let document = json!({
            "issuer": url("openid"), "authorization_endpoint": url("openid/authorize"),
            "token_endpoint": url("openid/token"), "jwks_uri": url("keys"),
        });
        ("200 OK", document)
    } else if head.starts_with("POST /openid/token ") {
        let form = String::from_utf8_lossy(&form);
        ("200 OK", json!({"id_token": form.split('&').find_map(|it| it.strip_prefix("code="))}))
    } else {
        ("401 Unauthorized", json!({}))
    };
    let body = body.to_string();
    let response = format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

async fn serve(listener: TcpListener, tls: Option<Acceptor>, key: Arc<AtomicU8>) {
    listener.set_nonblocking(true).expect("a socket");
    let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
    while let Ok((stream, _)) = listener.accept().await {
        match (key.load(Ordering::Relaxed), &tls) {
            (0, _) => return,
            (key, None) => _ = respond(stream, key).await,
            (key, Some(tls)) => {
                if let Ok(stream) = tls.accept(stream, async || ()).await {
                    _ = respond(stream, key).await;
                }
            }
        }
    }
}

impl Provider {
    /// Starts a provider, which uses HTTPS if it has a key store.
    pub(super) fn start(keystore: Option<&str>) -> Self {
        let tls = keystore.map(|path| {
            let get = |key: &str| (key == "ssl.keystore.location").then(|| (key.to_owned(), path));
            let credentials = TlsSettings::collect(get).read_files().and_then(|it| it.decode());
            credentials.and_then(|it| it.acceptor()).expect("a key store")
        });
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (address, key) = (listener.local_addr().expect("bound"), Arc::new(AtomicU8::new(1)));
        let (scheme, server) =
            (keystore.map_or("http", |_| "https"), serve(listener, tls, key.clone()));
        let thread =
            thread::spawn(|| actix_rt::Runtime::new().expect("a runtime").block_on(server));
        Self { address, scheme, key, thread: Some(thread) }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("{}://{}/{path}", self.scheme, self.address)
    }

    /// Replaces the signing key.
    pub(super) fn use_key(&self, key: u8) {
        self.key.store(key, Ordering::Relaxed);
    }

    /// Makes a broker accept this provider's tokens.
    pub(super) fn trusted_by(&self, broker: OttlaOptions) -> OttlaOptions {
        broker
            .set("sasl.oauthbearer.jwks.endpoint.url", self.url("keys"))
            .set("sasl.oauthbearer.expected.issuer", "idp")
            .set("sasl.oauthbearer.expected.audience", "kafka")
    }

    /// Client settings that both Java and Ottla understand. `options` go to the login module.
    pub(super) fn settings(&self, secret: &str, options: &str) -> String {
        format!(
            "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={}\n\
             sasl.login.callback.handler.class={PACKAGE}.OAuthBearerLoginCallbackHandler\n\
             sasl.jaas.config={}",
            self.url("token"),
            module(&format!("clientId=\"app\" clientSecret=\"{secret}\" {options}"))
        )
    }

    /// librdkafka's client settings.
    pub(super) fn librdkafka_settings(&self) -> String {
        format!(
            "sasl.mechanisms=OAUTHBEARER\nsasl.oauthbearer.method=oidc\n\
             sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret={SECRET}\n\
             sasl.oauthbearer.token.endpoint.url={}",
            self.url("token")
        )
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.use_key(0);
        // A connection wakes the thread.
        drop(TcpStream::connect(self.address));
        drop(self.thread.take().map(JoinHandle::join));
    }
}
