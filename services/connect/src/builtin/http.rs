//! The HTTP sink, under the settings of Confluent's and Aiven's connectors.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT,
};
use hyper::{HeaderMap, Request, Response, Uri};
use ottla_client::{BoxError, HttpClient, web_url};
use tokio::time::timeout;

use super::http_request::{BodyFormat, Target};
use crate::{Config, Error, Offsets, Problem, Result, Setting, Sink, SinkRecord};

const URL: &str = "http.api.url";
/// A longer response is not read to its end. Its status still counts.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// The default of `max.retries` once `behavior.on.error` is set.
const DEFAULT_RETRIES: u32 = 10;
/// Settings of the other connectors that would change where or what this one sends.
const UNSUPPORTED: [&str; 4] = ["http.proxy.", "oauth2.", "regex.patterns", "batch.key.pattern"];

/// `behavior.on.null.values`.
#[derive(Clone, Copy)]
enum Tombstones {
    Ignore,
    Log,
    Delete,
    Fail,
}

struct Settings {
    method: String,
    body: BodyFormat,
    max_batch: usize,
    tombstones: Tombstones,
    timeout: Duration,
    min_backoff: Duration,
    max_retries: Option<u32>,
    skips_failures: bool,
}

impl Settings {
    fn new(config: &Config) -> Self {
        let on_error = config.get("behavior.on.error");
        Self {
            method: config.string("request.method").to_owned(),
            body: BodyFormat::new(config),
            max_batch: match (config.get("batching.enabled"), config.int("batch.max.size")) {
                (Some("true"), 0) => 500,
                (Some("false"), _) | (_, 0) => 1,
                (_, size) => size as usize,
            },
            tombstones: match config.string("behavior.on.null.values") {
                "log" => Tombstones::Log,
                "delete" => Tombstones::Delete,
                "fail" => Tombstones::Fail,
                _ => Tombstones::Ignore,
            },
            timeout: match config.millis("http.request.timeout.ms") {
                Duration::ZERO => Duration::from_secs(config.int("http.timeout").unsigned_abs()),
                timeout => timeout,
            },
            min_backoff: config.millis("retry.backoff.ms"),
            max_retries: match config.get("max.retries") {
                // A negative number means no limit.
                Some(count) => count.parse().ok(),
                None => on_error.map(|_| DEFAULT_RETRIES),
            },
            skips_failures: matches!(on_error, Some("ignore" | "log")),
        }
    }
}

pub(crate) struct HttpSink {
    settings: Settings,
    /// Removes secrets from the responses that are quoted.
    config: Config,
    client: HttpClient,
    target: Target,
    headers: HeaderMap,
}

impl Sink for HttpSink {
    const CLASSES: &[&str] = &[
        "io.confluent.connect.http.HttpSinkConnector",
        "io.aiven.kafka.connect.http.HttpSinkConnector",
    ];
    const SETTINGS: &[Setting] = &[
        Setting::string(URL, "The URL. Its path and query may hold ${topic} and ${key}.")
            .required()
            .aliases(&["http.url"]),
        Setting::string("request.method", "The method.")
            .default("POST")
            .one_of(&["POST", "PUT", "PATCH"]),
        Setting::string("request.body.format", "Lines of text, or a JSON array.")
            .default("string")
            .one_of(&["string", "json"]),
        Setting::int("batch.max.size", "The most records in a request.").range(1, 1_000_000),
        Setting::boolean("batching.enabled", "Whether that is 500 by default, and not 1."),
        Setting::boolean("batch.json.as.array", "Whether one record is an array too.")
            .default("true"),
        Setting::password("headers", "Headers, as Name:value|Name:value."),
        Setting::string("header.separator", "What separates those.").default("|"),
        Setting::password("http.headers.additional", "Headers, as Name:value,Name:value."),
        Setting::password("http.headers.authorization", "The Authorization header."),
        Setting::string("http.headers.content.type", "The Content-Type header."),
        Setting::string("auth.type", "The kind of login.")
            .aliases(&["http.authorization.type"])
            .one_of(&["NONE", "BASIC", "static"]),
        Setting::string("connection.user", "The user for BASIC."),
        Setting::password("connection.password", "The password for BASIC."),
        Setting::string("behavior.on.null.values", "What a tombstone does.")
            .default("ignore")
            .one_of(&["ignore", "log", "delete", "fail"]),
        Setting::int("http.request.timeout.ms", "The time limit of a request.").range(1, 240_000),
        Setting::int("http.timeout", "The same in seconds.").default("30").range(1, 240),
        Setting::int("retry.backoff.ms", "The shortest wait before a retry.").range(0, 3_600_000),
        Setting::int("max.retries", "How often a failed request is repeated."),
        Setting::string("behavior.on.error", "What happens after those retries.")
            .one_of(&["fail", "ignore", "log"]),
    ];
    const OTHER_KEYS: &[&str] = &["batch.prefix", "batch.separator", "batch.suffix"];

    fn uses_setting(config: &Config, key: &str) -> bool {
        let is_json = config.string("request.body.format") == "json";
        match key {
            _ if Self::OTHER_KEYS.contains(&key) => !is_json,
            "batch.json.as.array" => is_json,
            "batch.max.size" => config.get("batching.enabled") != Some("false"),
            "connection.user" | "connection.password" => config.string("auth.type") == "BASIC",
            _ => key.starts_with("https.ssl.") || Setting::is_among(Self::SETTINGS, key),
        }
    }

    async fn validate(config: &Config) -> Vec<Problem> {
        Vec::from_iter(Self::new(config).err())
    }

    async fn start(config: &Config) -> Result<Self> {
        Ok(Self::new(config)?)
    }

    fn needs_key(&self, is_tombstone: bool) -> bool {
        match is_tombstone {
            true => matches!(self.settings.tombstones, Tombstones::Delete),
            false => self.target.has_key(),
        }
    }

    fn max_batch(&self) -> usize {
        self.settings.max_batch
    }

    /// One put is one request, so that a retry repeats nothing that the server has accepted.
    fn batch_len(&self, records: &[SinkRecord]) -> usize {
        let request =
            |it: &SinkRecord| (self.target.of(&it.record), it.record.value.value.is_null());
        let first = records.first().map(request);
        records.iter().take_while(|it| Some(request(it)) == first).count()
    }

    async fn put(&mut self, records: &[SinkRecord], _: &Offsets) -> Result<()> {
        self.write(records).await.map_err(|mut error| {
            error.max_retries = self.settings.max_retries;
            error.is_tolerated = self.settings.skips_failures;
            error
        })
    }
}

impl HttpSink {
    async fn write(&mut self, records: &[SinkRecord]) -> Result<()> {
        let Some(SinkRecord { record, offset, .. }) = records.first() else { return Ok(()) };
        let (method, body) = match self.settings.tombstones {
            _ if !record.value.value.is_null() => {
                let all = Vec::from_iter(records.iter().map(|it| &it.record));
                (self.settings.method.as_str(), self.settings.body.write(&all))
            }
            Tombstones::Delete => ("DELETE", Vec::new()),
            Tombstones::Fail => return Err(Error::bad_record("the value is null")),
            Tombstones::Log => {
                tracing::info!(topic = &*record.topic, offset, "skipping tombstones");
                return Ok(());
            }
            Tombstones::Ignore => return Ok(()),
        };
        let request = Request::builder().method(method).uri(self.target.of(record)?).body(body);
        self.send(request.map_err(Error::bad_record)?).await
    }

    fn new(config: &Config) -> Result<Self, Problem> {
        let mut given = config.iter().filter(|(_, value)| !value.is_empty());
        if let Some((key, _)) =
            given.find(|(key, _)| UNSUPPORTED.iter().any(|it| key.starts_with(it)))
        {
            return Err(Problem::new(key, "not supported: remove it"));
        }
        let invalid =
            || Problem::new(URL, "give an http or https URL with a fixed host and no login");
        let url = web_url(config.string(URL)).ok_or_else(invalid)?;
        // Unlike `url`, this leaves the placeholders as they are, and allows none in the host.
        let written: Uri = config.string(URL).parse().map_err(|_| invalid())?;
        let target = written
            .path_and_query()
            .filter(|_| written.host().is_some())
            .ok_or_else(invalid)?
            .as_str();
        let tls = config.section("https");
        tls.check_locations()?;
        let pairs = Vec::from_iter(tls.iter().filter(|(key, _)| key.starts_with("ssl.")));
        Ok(Self {
            client: HttpClient::new(&url, &pairs).map_err(|it| Problem::new("https.ssl", it))?,
            target: Target::new(target).map_err(|reason| Problem::new(URL, reason))?,
            settings: Settings::new(config),
            headers: headers(config)?,
            config: config.clone(),
        })
    }

    async fn send(&mut self, mut request: Request<Vec<u8>>) -> Result<()> {
        let Self { settings, config, client, headers, .. } = self;
        request.headers_mut().clone_from(headers);
        // A deletion that is repeated finds nothing.
        let gone: &[u16] = if request.method() == "DELETE" { &[404, 410] } else { &[] };
        let response = async {
            let response = client.send(request.map(|body| vec![body.into()])).await?;
            let (head, incoming) = response.into_parts();
            let mut body = Vec::new();
            // The status counts even if the body is incomplete.
            drop(incoming.read_into(&mut body, MAX_RESPONSE_BYTES).await);
            Ok::<_, BoxError>(Response::from_parts(head, body))
        };
        let error = match timeout(settings.timeout, response).await {
            Ok(Ok(response)) if response.status().is_success() => return Ok(()),
            Ok(Ok(response)) if gone.contains(&response.status().as_u16()) => return Ok(()),
            Ok(Ok(response)) => refusal(&response, config, client),
            Ok(Err(error)) => Error::retriable(error),
            Err(_) => Error::retriable(client.with_proxy_advice("no response in time")),
        };
        let delay = error.delay.max(settings.min_backoff);
        Err(error.retry_after(delay).within(client.address()))
    }
}

fn headers(config: &Config) -> Result<HeaderMap, Problem> {
    let login =
        format!("{}:{}", config.string("connection.user"), config.string("connection.password"));
    let basic = format!("Basic {}", BASE64_STANDARD.encode(login));
    let is_json = config.string("request.body.format") == "json";
    let media_type = if is_json { "application/json" } else { "text/plain; charset=utf-8" };
    let mut all = vec![
        (URL, format!("{CONTENT_TYPE}:{media_type}")),
        (URL, format!("{USER_AGENT}:ottla/{}", env!("CARGO_PKG_VERSION"))),
    ];
    if config.string("auth.type") == "BASIC" {
        all.push(("auth.type", format!("{AUTHORIZATION}:{basic}")));
    }
    for (key, name) in
        [("http.headers.content.type", CONTENT_TYPE), ("http.headers.authorization", AUTHORIZATION)]
    {
        all.extend(config.get(key).map(|value| (key, format!("{name}:{value}"))));
    }
    for (key, separator) in
        [("headers", config.string("header.separator")), ("http.headers.additional", ",")]
    {
        all.extend(config.string(key).split_terminator(separator).map(|it| (key, it.to_owned())));
    }
    let mut headers = HeaderMap::new();
    for (key, line) in all {
        let parsed = line.split_once(':').and_then(|(name, value)| {
            let name = HeaderName::try_from(name.trim()).ok()?;
            let frames = ["content-length", "transfer-encoding"].contains(&name.as_str());
            headers
                .try_insert(name, HeaderValue::try_from(value.trim()).ok().filter(|_| !frames)?)
                .ok()
        });
        parsed.ok_or_else(|| {
            Problem::new(key, "write each header as Name:value, and leave out the length")
        })?;
    }
    Ok(headers)
}

/// Only a status that blames the content makes a bad record. A missing route or right is an outage.
fn refusal(response: &Response<Vec<u8>>, config: &Config, client: &HttpClient) -> Error {
    let status = response.status();
    match status.as_u16() {
        400 | 409 | 413 | 414 | 422 => {
            let body = config.scrub(&String::from_utf8_lossy(response.body()));
            Error::bad_record(format!("{status}: {:?}", &body[..body.floor_char_boundary(200)]))
        }
        300..400 => Error::fatal(format!("{status}: set {URL} to the new location")),
        _ => {
            let header = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
            let delay = header.and_then(|it| retry_after(it, ottla_runtime::now().wall_ms));
            Error::retriable(client.with_proxy_advice(status))
                .retry_after(delay.unwrap_or_default().min(MAX_RETRY_AFTER))
        }
    }
}

/// Reads seconds or a date (RFC 9110, 10.2.3).
fn retry_after(text: &str, now_ms: i64) -> Option<Duration> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs());
    let until = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Record, Value};

    fn sink(pairs: &[(&str, &str)]) -> Result<HttpSink, Problem> {
        let url = [(URL, "http://127.0.0.1:1/${topic}/${key}")];
        HttpSink::new(&Config::new(HttpSink::SETTINGS, url.iter().chain(pairs).copied()))
    }

    #[test]
    fn a_record_cannot_change_the_request() {
        let sink = sink(&[("request.body.format", "json")]).unwrap();
        let record = |text| Record::new("t", text).with_key(text);
        assert_eq!(sink.target.of(&record("../a?b\r\n")).unwrap(), "/t/..%2Fa%3Fb%0D%0A");
        assert!(sink.target.of(&record("..")).is_err());
        assert_eq!(sink.batch_len(&["a", "a", "b"].map(|it| SinkRecord::new(record(it), 0, 0))), 2);
        assert_eq!(
            sink.settings.body.write(&[&record("{}"), &record("{},{}")]),
            br#"[{},"{},{}"]"#
        );
    }

    #[test]
    fn a_deletion_always_names_its_key() {
        let tombstone = Record::new("t", Value::Null);
        for (path, expected) in [
            ("/users", "/users/7"),
            ("/users/?v=2", "/users/7?v=2"),
            ("/users#${key}", "/users/7"),
            ("/users?id=${key}", "/users?id=7"),
            ("", "/7"),
        ] {
            let target = Target::new(path).unwrap();
            assert_eq!(target.of(&tombstone.clone().with_key("7")).unwrap(), expected);
            assert!(target.of(&tombstone).is_err(), "{path}");
        }
        let target = Target::new("/users").unwrap();
        assert_eq!(target.of(&Record::new("t", "ann").with_key("7")).unwrap(), "/users");
        assert!(target.of(&tombstone.with_key(Value::Map(vec![("id".into(), 7.into())]))).is_err());
    }

    #[test]
    fn a_key_is_needed_only_in_the_url() {
        let needs = |pairs: &[_]| [false, true].map(|it| sink(pairs).unwrap().needs_key(it));
        let fixed = (URL, "http://127.0.0.1:1/orders");
        assert_eq!(needs(&[]), [true, false]);
        assert_eq!(needs(&[fixed]), [false, false]);
        assert_eq!(needs(&[fixed, ("behavior.on.null.values", "delete")]), [false, true]);
    }

    #[test]
    fn invalid_settings_are_named() {
        for (key, value) in [
            (URL, "http://${key}/"),
            (URL, "http://127.0.0.1/users/${id}"),
            (URL, "ftp://127.0.0.1/"),
            (URL, "http://127.0.0.1:99999/"),
            ("headers", "A:b\r\nC:d"),
            ("http.proxy.host", "127.0.0.1"),
        ] {
            assert_eq!(sink(&[(key, value)]).err().unwrap().key, key);
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let read = |text| retry_after(text, 1000).map(|it| it.as_secs());
        assert_eq!(
            ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "-1"].map(read),
            [Some(7), Some(59), None]
        );
    }
}
