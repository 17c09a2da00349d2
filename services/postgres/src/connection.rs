//! A connection to PostgreSQL: TLS, login, queries with text results, and `COPY`.

use std::io;
use std::str::FromStr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ottla_connect::Text;
use postgres_protocol::IsNull;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::escape::escape_literal;
use postgres_protocol::message::frontend;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::endpoint::Endpoint;
use crate::error::{DbError, DbResult, LOGIN_FAILURE, TLS_FAILURE};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const KEEPALIVE: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 256 << 10;
/// PostgreSQL's own limit for a message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// Fixes the text format of values, whatever the defaults of the database and the role are.
const FORMATS: [(&str, &str); 8] = [
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("IntervalStyle", "iso_8601"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("client_min_messages", "error"),
    ("array_nulls", "on"),
    ("jit", "off"),
];

const SERVER: &str =
    "SELECT pg_catalog.pg_backend_pid(), pg_catalog.current_setting('server_version_num')";

/// The tags of the server's messages.
pub(crate) mod tag {
    pub(super) const AUTHENTICATION: u8 = b'R';
    pub(super) const BACKEND_KEY: u8 = b'K';
    pub(crate) const COPY_BOTH: u8 = b'W';
    pub(crate) const COPY_DATA: u8 = b'd';
    pub(super) const COPY_IN: u8 = b'G';
    pub(super) const DATA_ROW: u8 = b'D';
    pub(crate) const ERROR: u8 = b'E';
    pub(crate) const NOTICE: u8 = b'N';
    pub(crate) const PARAMETER: u8 = b'S';
    pub(super) const READY: u8 = b'Z';
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

pub(crate) struct Message {
    pub(crate) tag: u8,
    pub(crate) body: Bytes,
}

/// A row of a result. `None` is NULL.
#[derive(Clone, Default)]
pub(crate) struct Row(pub(crate) Vec<Option<Text>>);

impl Row {
    fn parse(mut body: Bytes) -> Option<Self> {
        let count = body.try_get_u16().ok()?;
        let mut cells = Vec::with_capacity(count.into());
        for _ in 0..count {
            cells.push(match usize::try_from(body.try_get_i32().ok()?) {
                Ok(length) if length > body.len() => return None,
                Ok(length) => Some(Text::from_utf8(body.split_to(length)).ok()?),
                Err(_) => None,
            });
        }
        Some(Self(cells))
    }

    pub(crate) fn get(&self, index: usize) -> Option<&str> {
        self.0.get(index)?.as_deref()
    }

    /// A cell's text; empty for NULL.
    pub(crate) fn text(&self, index: usize) -> &str {
        self.get(index).unwrap_or_default()
    }

    pub(crate) fn flag(&self, index: usize) -> bool {
        self.text(index) == "t"
    }

    /// A cell's number; 0 for NULL.
    pub(crate) fn number<T: FromStr + Default>(&self, index: usize) -> T {
        self.text(index).parse().unwrap_or_default()
    }

    /// A cell's JSON array of strings; empty for NULL.
    pub(crate) fn list(&self, index: usize) -> Vec<String> {
        serde_json::from_str(self.text(index)).unwrap_or_default()
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: BytesMut,
    /// The statement of the open `COPY`.
    copy: Option<String>,
    /// The server's `server_version_num`.
    pub(crate) version: u32,
    /// The process id that the login announced. A pooler invents one.
    pid: i32,
    /// Set behind a pooler, which lends the session to the application between transactions.
    local: Option<LocalSettings>,
    is_in_transaction: bool,
}

/// The settings that each transaction starts with.
#[derive(Default)]
struct LocalSettings {
    /// `SET LOCAL` statements. Unlike a query, they may precede `BEGIN ISOLATION LEVEL`.
    statements: String,
    /// Calls of `set_config`, for the extended protocol, where `SET LOCAL` logs a warning.
    calls: Vec<String>,
}

/// The `NAME = VALUE` of a `SET` statement, which takes the schemas of a path one by one.
fn assignment(name: &str, value: &str) -> String {
    if name != "search_path" {
        return format!("{name} = {}", escape_literal(value));
    }
    let schemas = value.split(',').map(str::trim).map(|schema| {
        match schema.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            Some(quoted) => escape_literal(&quoted.replace("\"\"", "\"")),
            None => escape_literal(&schema.to_ascii_lowercase()),
        }
    });
    format!("{name} = {}", Vec::from_iter(schemas).join(", "))
}

impl Connection {
    /// Connects and logs in, with further startup `parameters`.
    pub(crate) async fn open(endpoint: &Endpoint, parameters: &[(&str, &str)]) -> DbResult<Self> {
        let attempt = async {
            let stream = connect(endpoint).await?;
            let mut connection = Self {
                stream,
                input: BytesMut::new(),
                output: BytesMut::new(),
                copy: None,
                version: 0,
                pid: 0,
                local: None,
                is_in_transaction: false,
            };
            connection.log_in(endpoint, parameters).await?;
            let server = connection.run(SERVER).await?.pop().unwrap_or_default();
            connection.version = server.number(1);
            // No pooler shares a replication connection.
            let is_replication = parameters.iter().any(|(name, _)| *name == "replication");
            if server.number::<i32>(0) != connection.pid && !is_replication {
                connection.local = Some(LocalSettings::default());
            }
            connection.configure(&FORMATS).await?;
            Ok(connection)
        };
        let result: DbResult<Self> = (tokio::time::timeout(CONNECT_TIMEOUT, attempt).await)
            .unwrap_or_else(|elapsed| Err(io::Error::from(elapsed).into()));
        let (host, port) = (endpoint.get("hostname"), endpoint.get("port"));
        result.map_err(|it| DbError::new(&it.code, format!("{host}:{port}: {}", it.message)))
    }

    /// Applies settings to all later transactions of this connection, and to nobody else's.
    pub(crate) async fn configure(&mut self, settings: &[(&str, &str)]) -> DbResult<()> {
        let Some(local) = &mut self.local else {
            let all = settings.iter().map(|(name, it)| format!("SET {}", assignment(name, it)));
            return self.run(&Vec::from_iter(all).join("; ")).await.map(drop);
        };
        for (name, value) in settings {
            local.statements += &format!("SET LOCAL {}; ", assignment(name, value));
            let value = escape_literal(value);
            local.calls.push(format!("pg_catalog.set_config('{name}', {value}, true)"));
        }
        Ok(())
    }

    /// The settings that must precede the next statement.
    fn due_settings(&self) -> Option<&LocalSettings> {
        self.local.as_ref().filter(|_| !self.is_in_transaction)
    }

    fn start_simple_query(&mut self, sql: &str) -> DbResult<()> {
        match self.due_settings().map(|it| format!("{}{sql}", it.statements)) {
            Some(prefixed) => frontend::query(&prefixed, &mut self.output)?,
            None => frontend::query(sql, &mut self.output)?,
        }
        Ok(())
    }

    async fn log_in(&mut self, endpoint: &Endpoint, parameters: &[(&str, &str)]) -> DbResult<()> {
        let (user, password) = (endpoint.get("user"), endpoint.get("password").as_bytes());
        let common = [
            ("user", user),
            ("database", endpoint.get("dbname")),
            ("options", endpoint.get("options")),
            ("application_name", "ottla"),
            ("client_encoding", "UTF8"),
            // A query is parsed before its `SET` runs. Poolers keep this one for each client.
            ("standard_conforming_strings", "on"),
        ];
        let all = common.iter().chain(parameters).copied().filter(|(_, value)| !value.is_empty());
        frontend::startup_message(all, &mut self.output)?;
        let (method, mut data) = self.challenge().await?;
        match method {
            0 => {}
            3 | 5 | 10 if password.is_empty() => {
                return Err(DbError::new(LOGIN_FAILURE, format!("{user} needs a password")));
            }
            3 => frontend::password_message(password, &mut self.output)?,
            5 => {
                let salt = data.try_get_u32().map_err(|_| DbError::malformed())?.to_be_bytes();
                let hash = md5_hash(user.as_bytes(), password, salt);
                frontend::password_message(hash.as_bytes(), &mut self.output)?;
            }
            10 => {
                let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
                frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut self.output)?;
                scram.update(&self.challenge().await?.1)?;
                frontend::sasl_response(scram.message(), &mut self.output)?;
                scram.finish(&self.challenge().await?.1)?;
            }
            _ => {
                let message = "GSSAPI and SSPI are not supported: use scram-sha-256 in pg_hba.conf";
                return Err(DbError::new(LOGIN_FAILURE, message));
            }
        }
        self.rows().await.map(drop)
    }

    async fn challenge(&mut self) -> DbResult<(u32, Bytes)> {
        let mut body = self.next(tag::AUTHENTICATION).await?.ok_or_else(DbError::malformed)?;
        Ok((body.try_get_u32().map_err(|_| DbError::malformed())?, body))
    }

    /// Runs statements without parameters, the only kind that a replication connection accepts.
    pub(crate) async fn run(&mut self, sql: &str) -> DbResult<Vec<Row>> {
        self.start_simple_query(sql)?;
        self.rows().await
    }

    pub(crate) async fn query(&mut self, sql: &str, parameters: &[&str]) -> DbResult<Vec<Row>> {
        self.start_query(sql, parameters.iter().map(|it| Some(*it)))?;
        self.rows().await
    }

    /// The last row of a query; all NULL if there is none.
    pub(crate) async fn query_row(&mut self, sql: &str, parameters: &[&str]) -> DbResult<Row> {
        Ok(self.query(sql, parameters).await?.pop().unwrap_or_default())
    }

    /// Starts a query, whose rows must then be read to their end.
    pub(crate) fn start_query<'a>(
        &mut self,
        sql: &str,
        parameters: impl IntoIterator<Item = Option<&'a str>>,
    ) -> DbResult<()> {
        if let Some(calls) = self.due_settings().map(|it| it.calls.join(", ")) {
            self.push_statement(&format!("SELECT WHERE pg_catalog.concat({calls}) IS NULL"), [])?;
        }
        self.push_statement(sql, parameters)?;
        frontend::sync(&mut self.output);
        Ok(())
    }

    fn push_statement<'a>(
        &mut self,
        sql: &str,
        parameters: impl IntoIterator<Item = Option<&'a str>>,
    ) -> DbResult<()> {
        let write = |value: Option<&str>, out: &mut BytesMut| {
            out.extend_from_slice(value.unwrap_or_default().as_bytes());
            Ok(value.map_or(IsNull::Yes, |_| IsNull::No))
        };
        frontend::parse("", sql, [], &mut self.output)?;
        frontend::bind("", "", [], parameters, write, [], &mut self.output)
            .map_err(|_| io::Error::other("the parameters of a statement are too large"))?;
        frontend::execute("", 0, &mut self.output)?;
        Ok(())
    }

    pub(crate) async fn next_row(&mut self) -> DbResult<Option<Row>> {
        let body = self.next(tag::DATA_ROW).await?;
        body.map(|body| Row::parse(body).ok_or_else(DbError::malformed)).transpose()
    }

    pub(crate) async fn rows(&mut self) -> DbResult<Vec<Row>> {
        let mut rows = Vec::new();
        while let Some(row) = self.next_row().await? {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Runs a statement that switches to the copy mode that the tag `response` announces.
    pub(crate) async fn start_copy(&mut self, sql: &str, response: u8) -> DbResult<()> {
        self.start_simple_query(sql)?;
        self.next(response).await?.map(drop).ok_or_else(DbError::malformed)
    }

    pub(crate) async fn send_copy_data(&mut self, data: &[u8]) -> DbResult<()> {
        frontend::CopyData::new(data)?.write(&mut self.output);
        self.flush().await
    }

    /// Runs `COPY … FROM STDIN`.
    pub(crate) async fn copy_in(&mut self, sql: &str, data: &str) -> DbResult<()> {
        self.send_copy(sql, data).await?;
        self.finish_copy().await
    }

    /// Sends rows of a `COPY`, and leaves it open for more. [`Self::finish_copy`] must come before
    /// any other kind of statement.
    pub(crate) async fn send_copy(&mut self, sql: &str, data: &str) -> DbResult<()> {
        if self.copy.as_deref() != Some(sql) {
            self.finish_copy().await?;
            self.start_copy(sql, tag::COPY_IN).await?;
            self.copy = Some(sql.to_owned());
        }
        for chunk in data.as_bytes().chunks(64 << 10) {
            self.send_copy_data(chunk).await?;
        }
        Ok(())
    }

    /// Ends the open `COPY`, if there is one, and waits for its result.
    pub(crate) async fn finish_copy(&mut self) -> DbResult<()> {
        if self.copy.take().is_some() {
            frontend::copy_done(&mut self.output);
            self.rows().await?;
        }
        Ok(())
    }

    /// Ends the session, and waits until the server has released its slots.
    pub(crate) async fn close(mut self) {
        frontend::terminate(&mut self.output);
        let drained = async {
            while self.flush().await.is_ok() && self.fill().await.is_ok() {
                self.input.clear();
            }
        };
        _ = tokio::time::timeout(CONNECT_TIMEOUT, drained).await;
    }

    /// The next message with the tag `wanted`; `None` at the end of the response. After an error of
    /// the server, the connection is ready for the next statement.
    async fn next(&mut self, wanted: u8) -> DbResult<Option<Bytes>> {
        self.flush().await?;
        let mut failure = None;
        loop {
            match self.buffered()? {
                Some(Message { tag: tag::READY, body }) => {
                    self.is_in_transaction = body.first() != Some(&b'I');
                    return failure.map_or(Ok(None), Err);
                }
                Some(Message { tag: tag::BACKEND_KEY, mut body }) => {
                    self.pid = body.try_get_i32().map_err(|_| DbError::malformed())?;
                }
                Some(Message { tag: tag::ERROR, body }) => failure = Some(DbError::parse(&body)),
                Some(Message { tag, body }) if tag == wanted => return Ok(Some(body)),
                Some(_) => {}
                None => {
                    if let Err(error) = self.fill().await {
                        return Err(failure.unwrap_or(error));
                    }
                }
            }
        }
    }

    /// The next message, if it has been read completely.
    pub(crate) fn buffered(&mut self) -> DbResult<Option<Message>> {
        let Some(&[tag, length @ ..]) = self.input.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if !(4..=MAX_MESSAGE_BYTES).contains(&length) {
            return Err(DbError::malformed());
        }
        if self.input.len() <= length {
            return Ok(None);
        }
        self.input.advance(5);
        Ok(Some(Message { tag, body: self.input.split_to(length - 4).freeze() }))
    }

    /// Reads from the socket once, and returns the number of bytes. Cancel safe.
    pub(crate) async fn fill(&mut self) -> DbResult<usize> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(io::Error::other("the server closed it").into()),
            count => Ok(count),
        }
    }

    async fn flush(&mut self) -> DbResult<()> {
        if !self.output.is_empty() {
            self.stream.write_all(&self.output).await?;
            self.stream.flush().await?;
            self.output.clear();
        }
        Ok(())
    }
}

async fn connect(endpoint: &Endpoint) -> DbResult<Box<dyn Stream>> {
    let (host, mode) = (endpoint.get("hostname"), endpoint.ssl_mode());
    let port: u16 = endpoint.get("port").parse().map_err(io::Error::other)?;
    let mut socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    // A statement may rightly take hours, so only TCP can tell that its server is gone.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    SockRef::from(&socket).set_tcp_user_timeout(Some(KEEPALIVE * 12))?;
    if mode == "disable" {
        return Ok(Box::new(socket));
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    match socket.read_u8().await? {
        b'S' => match endpoint.tls()?.connect(socket, host).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(DbError::new(TLS_FAILURE, format!("TLS failed: {error}"))),
        },
        b'N' if mode == "prefer" || mode == "allow" => Ok(Box::new(socket)),
        b'N' => {
            let message = format!("sslmode={mode} needs TLS: set ssl=on in postgresql.conf");
            Err(DbError::new(TLS_FAILURE, message))
        }
        _ => Err(DbError::malformed()),
    }
}
