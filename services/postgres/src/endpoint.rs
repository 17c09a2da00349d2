//! Where a database is and how to log in, from Debezium's `database.*` settings or from a URL.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_connect::{Config, Problem};
use ottla_tls::{Connector, TlsSettings};
use percent_encoding::percent_decode_str;

use crate::error::{DbError, DbResult, TLS_FAILURE};

pub(crate) const SSL_MODES: &[&str] =
    &["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
const FILES: [&str; 3] = ["sslrootcert", "sslcert", "sslkey"];

/// A parameter of the JDBC driver or of libpq with one of these in its name asks for a protection,
/// or for another way to the server. It is refused unless this client honours it.
const PROTECTIONS: &str = "ssl tls gss sspi kerberos krb jaas spnego scram auth binding require \
                           socketfactory hostaddr service";

/// The protections that this client honours, with their values; none stands for any.
const HONOURED: [(&str, &[&str]); 13] = [
    ("ssl", &["true", "false"]),
    ("sslmode", SSL_MODES),
    ("sslrootcert", &[]),
    ("sslcert", &[]),
    ("sslkey", &[]),
    ("sslpassword", &[]),
    ("sslfactory", &["org.postgresql.ssl.LibPQFactory", "org.postgresql.ssl.NonValidatingFactory"]),
    ("sslnegotiation", &["postgres"]),
    ("sslsni", &["1"]),
    ("ssl_min_protocol_version", &["TLSv1.2"]),
    ("channelbinding", &["disable", "prefer"]),
    ("channel_binding", &["disable", "prefer"]),
    ("gssencmode", &["disable", "allow", "prefer"]),
];

/// Whether `key` is one of `prefixes`, followed by a parameter that has an effect.
pub(crate) fn is_parameter(key: &str, prefixes: &[&str]) -> bool {
    let plain = ["hostname", "port", "dbname", "user", "password", "options", "currentschema"];
    let mut known = plain.into_iter().chain(HONOURED.map(|it| it.0));
    let name = prefixes.iter().find_map(|prefix| key.strip_prefix(prefix));
    name.is_some_and(|name| known.any(|it| it.eq_ignore_ascii_case(name)))
}

/// Why a parameter cannot be honoured, if it cannot. The text omits the value, which may be secret.
fn objection(name: &str, value: &str) -> Option<String> {
    let is_protection = name == "host" || PROTECTIONS.split(' ').any(|it| name.contains(it));
    let cure = "remove it; sslmode=verify-full authenticates the server";
    match HONOURED.iter().find(|it| it.0 == name) {
        None => is_protection.then(|| format!("{name} is not supported: {cure}")),
        // To libpq, this is no file but a request for `verify-full`.
        _ if (name, value) == ("sslrootcert", "system") => {
            Some(format!("sslrootcert=system is not supported: {cure}"))
        }
        Some((_, values)) => {
            let fits = values.is_empty() || values.iter().any(|it| it.eq_ignore_ascii_case(value));
            (!fits).then(|| format!("{name} supports only {}", values.join(", ")))
        }
    }
}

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
        let parameters = parameters.map(|it| match it.split_once('=') {
            // To the JDBC driver, an empty `ssl` means true as well.
            Some(("ssl", "")) => ("ssl", "true"),
            pair => pair.unwrap_or((it, "true")),
        });
        let mut endpoint = Self::default();
        for (name, value) in parts.chain(parameters) {
            endpoint.set(name, &percent_decode_str(value).decode_utf8().map_err(|_| expected)?);
        }
        Ok(endpoint)
    }

    /// Sets a parameter, unless `value` is empty.
    fn set(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0.insert(name.to_ascii_lowercase(), value.to_owned());
        }
    }

    /// A parameter; empty if it is not set.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Adds the settings whose keys start with one of `prefixes`, and checks all parameters. The
    /// existing ones come from the setting `origin`.
    pub(crate) fn configure(
        mut self,
        origin: &str,
        config: &Config,
        prefixes: &[&str],
    ) -> Result<Self, Problem> {
        let check = |key: &str, name: &str, value: &str| match objection(name, value) {
            Some(message) => Err(Problem::new(key, message)),
            None if FILES.contains(&name) => {
                config.check_path(Path::new(value)).map_err(|error| Problem::new(key, error))
            }
            None => Ok(()),
        };
        self.0.iter().try_for_each(|(name, value)| check(origin, name, value))?;
        for (key, value) in config.iter().filter(|(_, value)| !value.is_empty()) {
            let Some(name) = prefixes.iter().find_map(|it| key.strip_prefix(it)) else { continue };
            let name = name.to_ascii_lowercase();
            check(key, &name, value)?;
            let differs = self.0.get(&name).is_some_and(|it| it != value);
            if differs && HONOURED.iter().any(|it| it.0 == name) {
                return Err(Problem::new(key, format!("{name} has two values: remove one")));
            }
            self.set(&name, value);
        }
        Ok(self)
    }

    pub(crate) fn ssl_mode(&self) -> String {
        let mode = self.get("sslmode").to_ascii_lowercase();
        match (&*mode, self.get("ssl").eq_ignore_ascii_case("true")) {
            ("", true) => "verify-full".to_owned(),
            ("", false) => "prefer".to_owned(),
            ("disable" | "allow" | "prefer", true) => "require".to_owned(),
            _ => mode,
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
        let endpoint = |query: &str| {
            let config = Config::new(&[], [("connection.sslpassword", "a")]);
            let url = Endpoint::from_url(&format!("postgres://db/x?{query}")).unwrap();
            url.configure("url", &config, &["connection."])
        };
        let refused = "sslmode=verify channelBinding=require sslcrl=x sslcrldir=x ssl=1 \
                       requiressl=1 requirepeer=x sslcertmode=require sslnegotiation=direct \
                       ssl_max_protocol_version=TLSv1.2 sslrootcert=system socketFactory=x \
                       host=other hostaddr=::1 sslpassword=b";
        for query in refused.split(' ') {
            assert!(endpoint(query).is_err(), "{query}");
        }
        for (query, mode) in [
            ("ssl=", "verify-full"),
            ("ssl=true&sslmode=prefer", "require"),
            ("tcpKeepAlive=true&sslpassword=a", "prefer"),
        ] {
            assert_eq!(endpoint(query).unwrap().ssl_mode(), mode);
        }
    }
}
