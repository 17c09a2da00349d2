//! Tests of requests, redirects and proxies, against scripted servers on loopback.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hyper::Request;
use parking_lot::Mutex;
use reqwest::{Client, Proxy};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use url::Url;

use super::client::{Redirects, is_local, refuse_redirect};
use super::{HttpClient, HttpEndpoint, HttpProgress, web_url};
use crate::BoxError;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// Answers requests in turn. An empty response closes the connection, and so does the last one.
struct Server {
    address: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(responses: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { address: listener.local_addr().unwrap(), heads: Arc::default() };
        let responses = Vec::from_iter(responses.iter().map(|it| (*it).to_owned()));
        let heads = Arc::clone(&server.heads);
        tokio::task::spawn_local(async move {
            let (mut stream, _) = listener.accept().await?;
            for response in responses {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(char::from(stream.read_u8().await?));
                }
                heads.lock().push(head);
                stream.write_all(response.as_bytes()).await?;
                if response.is_empty() {
                    drop(stream);
                    (stream, _) = listener.accept().await?;
                }
            }
            drop(listener);
            // Closing with unread input would reset the connection.
            stream.shutdown().await?;
            stream.read_to_end(&mut Vec::new()).await
        });
        server
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn client(&self) -> HttpClient {
        HttpClient::new(&web_url(&self.url()).unwrap(), &[]).unwrap()
    }

    /// A client that has this server as its proxy for `url`, which is never resolved.
    fn as_proxy_for(&self, url: &str) -> HttpClient {
        let proxy = Proxy::all(format!("http://ann:p%40ss@{}", self.address)).unwrap();
        let (builder, url) = (Client::builder().proxy(proxy), web_url(url).unwrap());
        HttpClient::build(builder, self.url().parse().ok(), &url, &[], Redirects::Returned).unwrap()
    }

    fn head(&self, index: usize) -> String {
        self.heads.lock()[index].clone()
    }
}

fn run(test: impl Future<Output = ()>) {
    actix_rt::System::new().block_on(test);
}

async fn call(client: &HttpClient, method: &str) -> Result<Vec<u8>, BoxError> {
    let request = Request::builder().method(method).uri("/a?secret").body(Vec::new())?;
    let mut body = Vec::new();
    client.send(request).await?.into_body().read_into(&mut body, 10).await?;
    Ok(body)
}

fn redirect_to(url: &str) -> String {
    format!("HTTP/1.1 307 Moved\r\nlocation: {url}\r\ncontent-length: 0\r\n\r\n")
}

#[test]
fn an_empty_post_has_a_content_length_but_a_get_has_none() {
    run(async {
        for (method, has_length) in [("POST", true), ("GET", false)] {
            let server = Server::start(&[OK]).await;
            assert_eq!(call(&server.client(), method).await.unwrap(), b"ok");
            assert!(server.head(0).starts_with(&format!("{method} /a?secret HTTP/1.1\r\n")));
            assert_eq!(server.head(0).contains("content-length: 0"), has_length);
        }
    });
}

#[test]
fn a_missing_truncated_or_oversized_response_fails_without_its_url() {
    run(async {
        for response in ["", &OK[..OK.len() - 1], "HTTP/1.1 200 OK\r\n\r\nmore than ten bytes"] {
            let error = call(&Server::start(&[response]).await.client(), "GET").await.unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    });
}

#[test]
fn a_request_is_repeated_if_the_server_closes_an_idle_connection() {
    run(async {
        let client = Server::start(&[OK, "", OK]).await.client();
        for _ in 0..2 {
            assert_eq!(call(&client, "POST").await.unwrap(), b"ok");
        }
    });
}

#[test]
fn a_proxy_login_that_is_not_encoded_stays_out_of_the_advice() {
    let (proxy, url) = ("http://corp.test:secret@proxy.test".parse().ok(), "http://s.test");
    let url = web_url(url).unwrap();
    let client = HttpClient::build(Client::builder(), proxy, &url, &[], Redirects::Returned);
    let advice = client.unwrap().proxy_advice().unwrap();
    assert_eq!(advice, "the proxy's login contains an @: write it as %40");
}

#[test]
fn progress_counts_both_bodies() {
    run(async {
        let client = Server::start(&[OK]).await.client();
        let progress = HttpProgress::default();
        let request = Request::put("/").extension(progress.clone()).body(vec![Bytes::from("abc")]);
        let response = client.send(request.unwrap()).await.unwrap();
        response.into_body().read_into(&mut io::sink(), 10).await.unwrap();
        assert_eq!(progress.0.load(Ordering::Relaxed), 5);
    });
}

#[test]
fn a_proxy_gets_plain_requests_with_its_login_also_for_a_private_address() {
    run(async {
        let proxy = Server::start(&[OK]).await;
        call(&proxy.as_proxy_for("http://10.0.0.1:9"), "GET").await.unwrap();
        let head = proxy.head(0);
        assert!(head.starts_with("GET http://10.0.0.1:9/a?secret "), "{head}");
        assert!(head.contains("Basic YW5uOnBAc3M="), "{head}");
    });
}

#[test]
fn a_refusal_names_the_proxy_and_the_remedy_but_no_login() {
    run(async {
        for (url, line) in [("https://s.test", "CONNECT s.test:443 "), ("http://s.test", "GET ")] {
            let proxy = Server::start(&["HTTP/1.1 407 No\r\n\r\n"]).await;
            let error = call(&proxy.as_proxy_for(url), "GET").await.unwrap_err().to_string();
            let expected = format!(
                "proxy authorization required (requests go through the proxy {}: to bypass it, \
                 add s.test to NO_PROXY)",
                proxy.address
            );
            assert!(error.ends_with(&expected), "{error}");
            assert!(proxy.head(0).starts_with(line));
        }
    });
}

/// Only compares text: nothing is resolved or connected.
#[test]
fn loopback_and_link_local_servers_have_no_proxy() {
    let is_local = |host| is_local(&web_url(&format!("http://{host}:9")).unwrap());
    for host in ["LocalHost", "127.0.0.2", "[::1]", "0.0.0.0", "169.254.1.1", "[fe80::1]"] {
        assert!(is_local(host), "{host}");
    }
    assert!(!["localhost.test", "notlocalhost", "10.0.0.1"].into_iter().any(is_local));
}

#[test]
fn a_document_is_found_behind_a_redirect_without_a_referer() {
    run(async {
        let target = Server::start(&[OK]).await;
        let moved = Server::start(&[&redirect_to(&target.url())]).await;
        let url = format!("{}/keys?secret", moved.url());
        assert_eq!(
            HttpEndpoint::of_document("url", &url, &[]).unwrap().get().await.unwrap(),
            b"ok"
        );
        assert!(target.head(0).contains("user-agent: ottla") && !target.head(0).contains("secret"));
    });
}

#[test]
fn credentials_follow_no_redirect() {
    run(async {
        let target = Server::start(&[OK]).await;
        let moved = Server::start(&[&redirect_to(&target.url())]).await;
        let endpoint = HttpEndpoint::new("url", &moved.url(), &[]).unwrap();
        let response = endpoint.request("GET", "", &[("authorization", "a")], String::new(), 9);
        assert_eq!(response.await.unwrap().status, 307);
        assert!(target.heads.lock().is_empty());
    });
}

#[test]
fn redirects_are_limited_and_never_leave_https() {
    let [plain, secure] = ["http://a/?secret", "https://a/"].map(|it| Url::parse(it).unwrap());
    assert_eq!(refuse_redirect(std::slice::from_ref(&plain), &secure), None);
    let reason = refuse_redirect(&[plain.clone(), secure.clone()], &plain).unwrap();
    assert_eq!(reason, "it redirects to http://a, which does not use HTTPS");
    assert!(refuse_redirect(&vec![secure.clone(); 6], &secure).is_some());
}

#[test]
fn a_name_of_dots_does_not_reach_the_parent() {
    run(async {
        let server = Server::start(&[OK]).await;
        let endpoint = HttpEndpoint::new("url", &server.url(), &[]).unwrap();
        assert!(endpoint.request("DELETE", "/config/.", &[], String::new(), 9).await.is_err());
        assert!(server.heads.lock().is_empty());
    });
}
