//! The supported mechanisms and their names.

use std::fmt;

/// A hash function for SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The code in requests and metadata records.
    #[must_use]
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The mechanism with this code.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.code() == code)
    }

    /// The SASL name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Mechanism::Scram(self).name()
    }

    /// The mechanism with this SASL name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A user name and a password (RFC 4616).
    Plain,
    /// Proof of a password (RFC 5802).
    Scram(ScramMechanism),
    /// A signed token (RFC 7628).
    OAuthBearer,
}

impl Mechanism {
    pub(crate) const ALL: [Self; 4] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
    ];

    /// The SASL name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(ScramMechanism::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramMechanism::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Parses the value of a setting; `None` stands for Kafka's default, which is Kerberos.
    pub(crate) fn from_setting(name: Option<&str>) -> Result<Self, String> {
        let known = |name: &str| Self::ALL.into_iter().find(|it| it.name() == name);
        let problem = match name.map(str::trim) {
            None => {
                "it is not set, and its default, Kerberos (GSSAPI), is not supported".to_owned()
            }
            Some("GSSAPI") => "Kerberos (GSSAPI) is not supported".to_owned(),
            Some(name) => match known(name) {
                Some(mechanism) => return Ok(mechanism),
                None => format!("the mechanism {name:?} is not supported"),
            },
        };
        Err(format!("{problem}: use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"))
    }

    /// The JAAS login module that configures the mechanism.
    pub(crate) fn login_module(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => {
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
            }
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
