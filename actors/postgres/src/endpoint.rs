//! Where a database is and how to log in, from Debezium's `database.*` settings or from a URL.

use std::collections::BTreeMap;

use ottla_tls::{Connector, TlsSettings};
use percent_encoding::percent_decode_str;

use crate::error::{DbError, DbResult, TLS_FAILURE};

pub(crate) const SSL_MODES: &[&str] =
    &["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
pub(crate) const FILES: [&str; 3] = ["sslrootcert", "sslcert", "sslkey"];

/// Parameters of the JDBC driver and of libpq that ask for a protection, with the values that this
/// client honours.
const PROTECTIONS: [(&str, &[&str]); 11] = [
    ("sslmode", SSL_MODES),
    ("sslfactory", &["org.postgresql.ssl.LibPQFactory", "org.postgresql.ssl.NonValidatingFactory"]),
    ("sslhostnameverifier", &[]),
    ("sslcrl", &[]),
    ("channelbinding", &["disable", "prefer"]),
    ("channel_binding", &["disable", "prefer"]),
    ("gssencmode", &["disable", "allow", "prefer"]),
    ("require_auth", &[]),
    ("requireauth", &[]),
    ("ssl_min_protocol_version", &["TLSv1.2"]),
    ("authenticationpluginclassname", &[]),
];

/// Connection parameters, by the lowercase names that follow `database.` in Debezium's settings.
#[derive(Clone, Default)]
pub(crate) struct Endpoint(pub(crate) BTreeMap<String, String>);

impl Endpoint {
    /// Parses a libpq or JDBC URL. An error never repeats the URL, which may hold a password.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let expected = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE with one host, and \
                        special characters percent-encoded; other databases are not supported";
        let schemes = ["jdbc:postgresql://", "postgresql://", "postgres://"];
        let rest = schemes.iter().find_map(|it| url.trim().strip_prefix(it)).ok_or(expected)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, dbname) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
        let (host, port) = with_port.unwrap_or((address, "5432"));
        if host.is_empty() || host.contains(',') || port.parse::<u16>().is_err() {
            return Err(expected.to_owned());
        }
        let query = if url.starts_with("jdbc:") { query.replace('+', " ") } else { query.into() };
        let parts = [host.trim_matches(['[', ']']), port, user, password, dbname];
        let parts = ["hostname", "port", "user", "password", "dbname"].into_iter().zip(parts);
        let parameters = query.split_terminator('&');
        let parameters = parameters.map(|it| it.split_once('=').unwrap_or((it, "true")));
        let mut endpoint = Self::default();
        for (name, value) in parts.chain(parameters) {
            endpoint.set(name, &percent_decode_str(value).decode_utf8().map_err(|_| expected)?);
        }
        Ok(endpoint)
    }

    /// Sets a parameter, unless `value` is empty.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0.insert(name.to_ascii_lowercase(), value.to_owned());
        }
    }

    /// A parameter; empty if it is not set.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The first parameter that cannot be honoured, and what to do about it.
    pub(crate) fn unsupported(&self) -> Option<String> {
        let (name, values) = PROTECTIONS.into_iter().find(|(name, values)| {
            self.0.get(*name).is_some_and(|it| !values.iter().any(|v| v.eq_ignore_ascii_case(it)))
        })?;
        let cure = match name {
            "sslmode" => format!("use one of {}", values.join(", ")),
            _ => "remove it, and authenticate the server with sslmode=verify-full".to_owned(),
        };
        Some(format!("{name}={} is not supported: {cure}", self.get(name)))
    }

    pub(crate) fn ssl_mode(&self) -> String {
        match self.get("sslmode") {
            "" if self.get("ssl").eq_ignore_ascii_case("true") => "verify-full".to_owned(),
            "" => "prefer".to_owned(),
            mode => mode.to_ascii_lowercase(),
        }
    }

    /// Reads the certificates. As in libpq, a root certificate is checked in every mode.
    pub(crate) fn tls(&self) -> DbResult<Connector> {
        let mode = self.ssl_mode();
        let has_root = !self.get("sslrootcert").is_empty();
        let settings = TlsSettings::collect(|name| {
            let key = match name {
                "ssl.ca.location" => "sslrootcert",
                "ssl.certificate.location" => "sslcert",
                "ssl.key.location" => "sslkey",
                "ssl.keystore.password" => "sslpassword",
                // Anyone can get a certificate from a public CA, so those need the host check.
                "ssl.endpoint.identification.algorithm" if mode != "verify-full" && has_root => {
                    return Some(("sslmode".to_owned(), "none"));
                }
                _ => return None,
            };
            Some((key.to_owned(), self.0.get(key)?.as_str()))
        });
        let credentials = settings.read_files().and_then(|inputs| inputs.decode());
        let connector = credentials.and_then(|it| match has_root || mode.starts_with("verify") {
            true => it.connector(),
            false => it.unverified_connector(),
        });
        connector.map_err(|error| DbError::new(TLS_FAILURE, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_libpq_and_jdbc_are_read() {
        let url = Endpoint::from_url("postgres://app:p%40ss+@[::1]/my%20db").unwrap();
        let parts = ["user", "password", "hostname", "port", "dbname"].map(|it| url.get(it));
        assert_eq!(parts, ["app", "p@ss+", "::1", "5432", "my db"]);
        let url = Endpoint::from_url("jdbc:postgresql://db:6/shop?password=a+b&ssl").unwrap();
        assert_eq!([url.get("port"), url.get("password")], ["6", "a b"]);
        assert_eq!(url.ssl_mode(), "verify-full");
    }

    #[test]
    fn an_error_does_not_repeat_the_password() {
        for url in ["jdbc:mysql://a:secret@db/x", "postgres://a:secret/x@db", "postgres://a,b/x"] {
            assert!(!Endpoint::from_url(url).err().unwrap().contains("secret"));
        }
    }

    #[test]
    fn a_protection_is_applied_or_refused() {
        for query in ["sslmode=verify", "channelBinding=require", "sslcrl=x"] {
            let url = Endpoint::from_url(&format!("postgres://db/x?{query}")).unwrap();
            assert!(url.unsupported().is_some(), "{query}");
        }
    }
}
