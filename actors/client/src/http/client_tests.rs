//! Tests of the pool and the routes, on a network in memory.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::Request;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::connector::{Connector, Origin};
use super::proxy::Proxy;
use super::{HttpClient, HttpEndpoint, HttpProgress};
use crate::{BoxError, ByteStream, Transport};

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// Each connection gets the same responses, and is then closed.
struct Network {
    responses: Vec<&'static str>,
    hosts: Mutex<Vec<String>>,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Transport for Network {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        _: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        self.hosts.lock().push(host.to_owned());
        let (client, mut server) = duplex(1024);
        let responses = self.responses.clone();
        let heads = Arc::clone(&self.heads);
        tokio::task::spawn_local(async move {
            for response in responses {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(char::from(server.read_u8().await?));
                }
                heads.lock().push(head);
                server.write_all(response.as_bytes()).await?;
            }
            io::Result::Ok(())
        });
        Box::pin(async move { Ok(Box::new(client) as Box<dyn ByteStream>) })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        let address = if host == "private.test" { [10, 0, 0, 1] } else { [192, 0, 2, 1] };
        Box::pin(async move { Ok(vec![IpAddr::from(address)]) })
    }
}

fn with_client(
    url: &str,
    responses: &[&'static str],
    test: impl AsyncFnOnce(&HttpClient, &Network),
) {
    let responses = responses.to_vec();
    let network = Arc::new(Network { responses, hosts: Mutex::default(), heads: Arc::default() });
    let origin = Origin::of(&url.parse().unwrap());
    let environment = |name: &str| (name == "ALL_PROXY").then(|| "ann:p%40ss@proxy:1".to_owned());
    let proxy = Proxy::select(&origin, &environment);
    let connector = Connector::new(origin, &[], proxy, network.clone()).unwrap();
    actix_rt::System::new().block_on(test(&HttpClient::with_connector(connector), &network));
}

async fn call(client: &HttpClient, method: &str) -> Result<Vec<u8>, BoxError> {
    let request = Request::builder().method(method).uri("/a?b").body(Vec::new())?;
    let mut body = Vec::new();
    client.send(request).await?.into_body().read_into(&mut body, 10).await?;
    Ok(body)
}

#[test]
fn an_empty_post_has_a_content_length_but_a_get_has_none() {
    with_client("http://localhost", &[OK], async |client, network| {
        for method in ["POST", "GET"] {
            call(client, method).await.unwrap();
        }
        assert!(network.heads.lock()[0].contains("content-length: 0"));
        assert_eq!(network.heads.lock()[1], "GET /a?b HTTP/1.1\r\nhost: localhost\r\n\r\n");
    });
}

#[test]
fn a_connection_is_reused_and_replaced_when_the_server_closes_it() {
    with_client("http://localhost", &[OK, OK, ""], async |client, network| {
        for _ in 0..4 {
            assert_eq!(call(client, "POST").await.unwrap(), b"ok");
        }
        assert_eq!(network.hosts.lock().len(), 2);
    });
}

#[test]
fn a_truncated_or_oversized_body_fails() {
    for response in [&OK[..OK.len() - 1], "HTTP/1.1 200 OK\r\n\r\nmore than ten bytes"] {
        with_client("http://localhost", &[response], async |client, _| {
            assert!(call(client, "GET").await.is_err());
        });
    }
}

#[test]
fn progress_counts_both_bodies() {
    with_client("http://localhost", &[OK, OK], async |client, _| {
        let progress = HttpProgress::default();
        let request = Request::put("/").extension(progress.clone()).body(vec![Bytes::from("abc")]);
        let response = client.send(request.unwrap()).await.unwrap();
        response.into_body().read_into(&mut io::sink(), 10).await.unwrap();
        assert_eq!(progress.0.load(Ordering::Relaxed), 5);
    });
}

#[test]
fn the_proxy_forwards_plain_requests_except_to_a_private_network() {
    for (url, host, line) in [
        ("http://public.test:9", "proxy", "GET http://public.test:9/a?b "),
        ("http://private.test", "10.0.0.1", "GET /a?b "),
    ] {
        with_client(url, &[OK], async |client, network| {
            call(client, "GET").await.unwrap();
            let head = network.heads.lock().remove(0);
            assert_eq!(*network.hosts.lock(), [host]);
            assert!(head.starts_with(line), "{head}");
            assert_eq!(head.contains("Basic YW5uOnBAc3M="), host == "proxy", "{head}");
        });
    }
}

#[test]
fn a_refusal_names_the_proxy_without_its_login() {
    for (url, line) in [("https://s.test", "CONNECT s.test:443 "), ("http://s.test", "GET ")] {
        with_client(url, &["HTTP/1.1 407 No\r\n\r\n"], async |client, network| {
            let error = call(client, "GET").await.unwrap_err().to_string();
            assert!(error.starts_with("the proxy proxy:1 from ALL_PROXY responded with 407"));
            assert!(network.heads.lock()[0].starts_with(line));
        });
    }
}

#[test]
fn an_endpoint_sends_a_user_agent() {
    let network =
        Arc::new(Network { responses: vec![OK], hosts: Mutex::default(), heads: Arc::default() });
    let mut endpoint = HttpEndpoint::new("url", "http://private.test", &[]).unwrap();
    let origin = Origin::of(&endpoint.uri);
    let proxy = Proxy::select(&origin, &|_: &str| None);
    let connector = Connector::new(origin, &[], proxy, network.clone()).unwrap();
    endpoint.client = HttpClient::with_connector(connector);
    actix_rt::System::new().block_on(endpoint.get()).unwrap();
    assert!(network.heads.lock()[0].to_lowercase().contains("user-agent: ottla"));
}
