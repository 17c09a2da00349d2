//! Fuzzes the JAAS parser, as a file and as a setting, and the parsers of SCRAM credentials.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_sasl::{BootstrapUsers, Credentials, JaasFile};

fuzz_target!(|text: &str| {
    let get = |key: &str| match key {
        "sasl.mechanism" => Some("PLAIN".to_owned()),
        "sasl.jaas.config" => Some(text.to_owned()),
        _ => None,
    };
    let _ = Credentials::from_properties(&get, || Ok(None));
    let _ = JaasFile::parse("key", "path", text);
    let _ = BootstrapUsers::parse(text);
    let _ = BootstrapUsers::default().add_argument(text, b"salt");
});
