//! The first SCRAM users of a cluster: the values of `--add-scram`, and the file that holds them.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::{ITERATIONS, SaltedPassword, ScramCredential, ScramMechanism};

/// The hashed credentials that a cluster without SCRAM users starts with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapUsers(BTreeMap<(String, ScramMechanism), ScramCredential>);

impl BootstrapUsers {
    /// The file in the metadata log directory that `ottla storage format` writes.
    pub const FILE_NAME: &str = "ottla.scram-bootstrap";

    /// Adds or replaces a credential.
    pub fn add(&mut self, user: &str, mechanism: ScramMechanism, credential: ScramCredential) {
        self.0.insert((user.to_owned(), mechanism), credential);
    }

    /// Adds the value of `--add-scram`, such as `SCRAM-SHA-512=[name=a,password=b]`. `salt` must be
    /// random, and is used unless the value has its own.
    ///
    /// # Errors
    /// What is wrong with the value, without quoting it.
    pub fn add_argument(&mut self, argument: &str, salt: &[u8]) -> Result<(), String> {
        let form = "expected SCRAM-SHA-256 or SCRAM-SHA-512, then =[name=NAME,password=PASSWORD]";
        let (mechanism, list) = argument.trim().split_once('=').ok_or(form)?;
        let mechanism = ScramMechanism::from_name(mechanism).ok_or(form)?;
        let list = list.strip_prefix('[').and_then(|it| it.strip_suffix(']')).ok_or(form)?;
        let mut fields =
            fields(list, &["name", "password", "iterations", "salt", "saltedpassword"])?;
        let user = fields.remove("name").ok_or("the name is missing")?;
        let bytes = |key: &str| {
            let decoded = fields.get(key).map(|text| BASE64_STANDARD.decode(text));
            decoded.transpose().map_err(|_| format!("{key} is not base64"))
        };
        let iterations = iterations(fields.get("iterations").copied())?;
        let salted = match (fields.get("password"), bytes("saltedpassword")?, bytes("salt")?) {
            (Some(password), None, own) => {
                SaltedPassword::new(mechanism, password, own.as_deref().unwrap_or(salt), iterations)
            }
            (None, Some(hash), Some(salt)) => SaltedPassword { mechanism, salt, iterations, hash },
            _ => return Err("expected either password, or saltedpassword with salt".to_owned()),
        };
        self.add(user, mechanism, salted.credential());
        Ok(())
    }

    /// Each credential with its user and mechanism.
    pub fn iter(&self) -> impl Iterator<Item = (&str, ScramMechanism, &ScramCredential)> {
        self.0.iter().map(|((user, mechanism), credential)| (user.as_str(), *mechanism, credential))
    }

    /// The content of the file: one JSON object per line.
    #[must_use]
    pub fn to_text(&self) -> String {
        let line = |(user, mechanism, it): (&str, ScramMechanism, &ScramCredential)| {
            let object = json!({
                "name": user,
                "mechanism": mechanism.name(),
                "iterations": it.iterations,
                "salt": BASE64_STANDARD.encode(&it.salt),
                "stored_key": BASE64_STANDARD.encode(&it.stored_key),
                "server_key": BASE64_STANDARD.encode(&it.server_key),
            });
            format!("{object}\n")
        };
        self.iter().map(line).collect()
    }

    /// Reads the text that [`Self::to_text`] writes.
    ///
    /// # Errors
    /// Names the first invalid line.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut users = Self::default();
        for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()) {
            users.add_line(line).ok_or(format!("line {number} is not a SCRAM credential"))?;
        }
        Ok(users)
    }

    fn add_line(&mut self, line: &str) -> Option<()> {
        let object: Value = serde_json::from_str(line).ok()?;
        let text = |name: &str| object.get(name)?.as_str().filter(|text| !text.is_empty());
        let bytes = |name: &str| BASE64_STANDARD.decode(text(name)?).ok();
        let iterations = i32::try_from(object.get("iterations")?.as_i64()?).ok();
        let credential = ScramCredential {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: iterations.filter(|count| ITERATIONS.contains(count))?,
        };
        self.add(text("name")?, ScramMechanism::from_name(text("mechanism")?)?, credential);
        Some(())
    }
}

fn iterations(text: Option<&str>) -> Result<i32, String> {
    let (least, most) = (*ITERATIONS.start(), *ITERATIONS.end());
    let count = text.map_or(Some(least), |text| text.parse().ok());
    let count = count.filter(|count| ITERATIONS.contains(count));
    count.ok_or(format!("iterations must be from {least} to {most}"))
}

/// Splits `key=value,key="value"`. A quoted value may contain commas.
fn fields<'a>(mut list: &'a str, known: &[&str]) -> Result<BTreeMap<&'a str, &'a str>, String> {
    let mut fields = BTreeMap::new();
    while !list.is_empty() {
        let pair = list.split_once('=').map(|(key, rest)| (key.trim(), rest));
        let pair = pair.filter(|(key, _)| known.contains(key));
        let (key, rest) = pair.ok_or(format!("the keys are {}", known.join(", ")))?;
        let quoted = rest.strip_prefix('"').and_then(|inner| {
            inner.split_once("\",").or_else(|| Some((inner.strip_suffix('"')?, "")))
        });
        let (value, rest) = quoted.or_else(|| rest.split_once(',')).unwrap_or((rest, ""));
        if value.is_empty() || fields.insert(key, value).is_some() {
            return Err(format!("{key} must have exactly one value"));
        }
        list = rest;
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(argument: &str) -> Result<BootstrapUsers, String> {
        let mut users = BootstrapUsers::default();
        users.add_argument(argument, b"salt").map(|()| users)
    }

    #[test]
    fn a_password_and_its_hash_give_the_same_file() {
        let salted = SaltedPassword::new(ScramMechanism::Sha512, "s3,cret=", b"salt", 4096);
        let hash = BASE64_STANDARD.encode(&salted.hash);
        let plain = users(r#"SCRAM-SHA-512=[name="a b",password="s3,cret="]"#).unwrap();
        let hashed = format!(r#"SCRAM-SHA-512=[saltedpassword="{hash}",name=a b,salt=c2FsdA==]"#);
        assert_eq!(users(&hashed).unwrap(), plain);
        assert!(!plain.to_text().contains("cret") && !plain.to_text().contains(&hash));
        assert_eq!(BootstrapUsers::parse(&plain.to_text()).unwrap(), plain);
    }

    #[test]
    fn invalid_arguments_are_not_quoted() {
        for argument in [
            "SCRAM-SHA-1=[name=a,password=s3cret]",
            "SCRAM-SHA-256=[password=s3cret]",
            "SCRAM-SHA-256=[name=a,password=x,s3cret=y]",
            "SCRAM-SHA-256=[name=a,password=s3cret,iterations=4095]",
            "SCRAM-SHA-256=[name=a,saltedpassword=s3cret00]",
            "SCRAM-SHA-256=[name=,password=s3cret]",
        ] {
            assert!(!users(argument).unwrap_err().contains("s3cret"), "{argument}");
        }
    }
}
