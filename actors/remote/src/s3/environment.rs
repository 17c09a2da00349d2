//! Configures the client from the `AWS_*` variables.

use std::collections::BTreeMap;

use hyper::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use ottla_config::Settings;

/// The variable of `ottla.remote.instance.credentials.enable`, for commands that read no settings.
const INSTANCE_CREDENTIALS: &str = "OTTLA_REMOTE_INSTANCE_CREDENTIALS_ENABLE";

/// The sets of variables that each name a source of credentials. Without one, `object_store` asks
/// the instance metadata service.
const SOURCES: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

/// The variables that name the endpoint, by precedence.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

/// The variables that become part of a header.
const IN_HEADERS: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];

pub(super) struct Environment(BTreeMap<String, String>);

impl Environment {
    pub(super) fn of_process() -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self(variables.collect())
    }

    /// A variable that is not blank. Secrets from files often end in a newline.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn builder(&self, settings: Option<&Settings>) -> Result<AmazonS3Builder, String> {
        let may_use_instance = match settings {
            Some(settings) => settings.ottla_remote_instance_credentials_enable,
            None => {
                self.get(INSTANCE_CREDENTIALS).is_some_and(|it| it.eq_ignore_ascii_case("true"))
            }
        };
        let has_source = SOURCES.iter().any(|names| names.iter().all(|it| self.get(it).is_some()));
        if !has_source && !may_use_instance {
            return Err(format!(
                "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                 or {INSTANCE_CREDENTIALS}=true to use the role of this EC2 instance"
            ));
        }
        for name in IN_HEADERS {
            if self.get(name).is_some_and(|it| !it.bytes().all(|byte| byte.is_ascii_graphic())) {
                return Err(format!("{name} contains a space or another invalid character"));
            }
        }
        // TLS already protects the payload, and hashing it would cost more than sending it.
        let mut builder = AmazonS3Builder::new().with_unsigned_payload(self.uses_tls()?);
        for name in self.0.keys().filter(|name| name.starts_with("AWS_")) {
            let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
            if let Some((key, value)) = key.ok().zip(self.get(name)) {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }

    fn uses_tls(&self) -> Result<bool, String> {
        let endpoint = ENDPOINTS.into_iter().find_map(|name| Some((name, self.get(name)?)));
        let Some((name, url)) = endpoint else { return Ok(true) };
        let uri = url.parse::<Uri>().ok().filter(|_| !url.contains('@'));
        match uri.as_ref().and_then(Uri::scheme_str) {
            Some("https") => Ok(true),
            Some("http") => Ok(false),
            _ => Err(format!("{name} must be an http:// or https:// URL without a password")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only checks the variables: no client is built.
    fn refusal(variables: &str) -> Option<String> {
        let pairs = variables.split(',').filter_map(|it| it.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Environment(pairs.collect()).builder(None).err()
    }

    #[test]
    fn instance_credentials_are_opt_in() {
        for incomplete in ["", "AWS_ACCESS_KEY_ID=a,AWS_SECRET_ACCESS_KEY= ", "AWS_ROLE_ARN=r"] {
            assert!(refusal(incomplete).unwrap().contains("no credentials"));
        }
        assert_eq!(refusal("AWS_ACCESS_KEY_ID=a\n,AWS_SECRET_ACCESS_KEY=b"), None);
        assert_eq!(refusal(&format!("{INSTANCE_CREDENTIALS}=true")), None);
    }

    #[test]
    fn an_invalid_variable_is_named_without_its_value() {
        for (name, value) in [
            ("AWS_ENDPOINT_URL", "hidden:9000"),
            ("AWS_ENDPOINT_URL", "http://user:hidden@localhost"),
            ("AWS_SESSION_TOKEN", "hidden\nline"),
        ] {
            let variables = format!("AWS_ACCESS_KEY_ID=a,AWS_SECRET_ACCESS_KEY=b,{name}={value}");
            let text = refusal(&variables).unwrap();
            assert!(text.contains(name) && !text.contains("hidden"), "{text}");
        }
    }
}
