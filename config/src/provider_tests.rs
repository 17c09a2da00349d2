//! Tests of config providers.

use std::collections::BTreeMap;

use crate::{Layer, LoadError, Loaded, Settings, Sources};

const PACKAGE: &str = "org.apache.kafka.common.config.provider";

/// Loads `lines` from a file that also declares the providers `env`, `file` and `dir`.
fn load(lines: &str, overrides: &[&str]) -> Result<Loaded, LoadError> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!(
        "config.providers=env, file,dir,vault\n\
         config.providers.env.class={PACKAGE}.EnvVarConfigProvider\n\
         config.providers.file.class={PACKAGE}.FileConfigProvider\n\
         config.providers.dir.class={PACKAGE}.DirectoryConfigProvider\n\
         config.providers.vault.class=com.example.Vault\n{lines}"
    );
    std::fs::write(file.path(), text).expect("written");
    let variables = [("ZONE", "a"), ("N", "7"), ("SECRET", "hunter2"), ("NESTED", "${env:N}")];
    Settings::load(&Sources {
        file: Some(file.path().to_owned()),
        environment: variables.map(|(name, value)| (name.into(), value.into())).into(),
        overrides: overrides.iter().map(|&given| given.into()).collect(),
    })
}

fn rack(lines: &str) -> Result<String, String> {
    let loaded = load(lines, &[]).map_err(|error| error.to_string())?;
    assert!(loaded.notices.is_empty(), "{:?}", loaded.notices);
    Ok(loaded.settings.broker_rack.expect("a rack"))
}

#[test]
fn variables_are_substituted_once_in_every_layer() {
    assert_eq!(rack("broker.rack=${x}-${env:ZONE}-${env:N}!").as_deref(), Ok("${x}-a-7!"));
    assert_eq!(rack("broker.rack=${env:NESTED}").as_deref(), Ok("${env:N}"));
    let loaded = load("num.partitions=${env:UNSET}", &["num.partitions=${env:N}"]).expect("valid");
    let settings = loaded.settings.with_dynamic(&BTreeMap::new(), &BTreeMap::new()).expect("valid");
    assert_eq!((settings.num_partitions, settings.layer("num.partitions")), (7, Layer::Override));
}

#[test]
fn files_and_directories_are_read_within_their_allowed_paths() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().display();
    std::fs::write(root.path().join("site"), "rack=old\nrack=Köln\n").expect("written");
    std::fs::write(root.path().join("rack"), "r2\n").expect("written");
    std::fs::create_dir(root.path().join("open")).expect("made");
    assert_eq!(rack(&format!("broker.rack=${{file:{dir}/site:rack}}")).as_deref(), Ok("Köln"));
    assert_eq!(rack(&format!("broker.rack=${{dir:{dir}:rack}}")).as_deref(), Ok("r2"));
    let within = |allowed: &str, path: &str| {
        rack(&format!(
            "config.providers.dir.param.allowed.paths={dir}{allowed}\n\
             broker.rack=${{dir:{dir}{path}}}"
        ))
    };
    assert_eq!(within("", ":rack").as_deref(), Ok("r2"));
    assert!(within("/open", "/open/..:rack").expect_err("outside").contains("does not allow"));
    assert!(within("/open", "/open:../rack").expect_err("outside").contains("has no file"));
}

#[test]
fn an_unresolved_placeholder_is_never_a_value() {
    for (lines, reason) in [
        ("broker.rack=${env:UNSET}", "UNSET is not set"),
        ("broker.rack=${env:ZONE:-b}", "takes no path"),
        ("broker.rack=${other:ZONE}", "no config provider is named other"),
        ("broker.rack=${vault:a:b}", "com.example.Vault is not supported"),
        ("broker.rack=${file:/no/such/file:a}", "cannot read"),
        ("broker.rack=${file:a}", "needs a path"),
        ("broker.rack=${env:ZONE}\nconfig.providers.env.param.allowlist.pattern=Z", "not allow"),
    ] {
        let error = rack(lines).expect_err(lines);
        assert!(error.contains(reason) && error.contains("line 6"), "{error}");
    }
    assert!(Settings::with([("broker.rack", "${env:ZONE}")]).is_err());
    let dynamic = BTreeMap::from([("ottla.log.level".to_owned(), "${env:ZONE}".to_owned())]);
    assert!(Settings::defaults().check_dynamic(&dynamic, &BTreeMap::new()).is_err());
}

#[test]
fn an_unresolved_key_without_effect_is_dropped() {
    let loaded = load("ssl.key.password=${vault:a:b}\nnum.io.threads=${env:UNSET}", &[]);
    let Loaded { settings, notices } = loaded.expect("valid");
    assert_eq!(settings.get("ssl.key.password"), None);
    assert_eq!(notices.len(), 2, "{notices:?}");
}

#[test]
fn an_unresolved_key_of_a_secured_listener_is_an_error() {
    for (user, key) in [
        ("listeners=SSL://:1", "ssl.key.password"),
        ("ottla.metrics.listener=https://:1", "ssl.key.password"),
        ("listeners=SASL_PLAINTEXT://:1", "listener.name.sasl_plaintext.plain.sasl.jaas.config"),
    ] {
        let error = load(&format!("{user}\n{key}=${{vault:a:b}}"), &[]).expect_err(user);
        assert_eq!(error.error.key(), Some(key));
    }
}

#[test]
fn errors_show_the_placeholder_and_not_the_resolved_value() {
    let error = load("num.partitions=${env:SECRET}\nnum.io.threads=${env:SECRET}", &[]);
    let text = format!("{:?}", error.expect_err("not a number"));
    assert!(text.contains("${env:SECRET}") && !text.contains("hunter2"), "{text}");
}

#[test]
fn data_in_a_directory_named_after_a_placeholder_is_not_abandoned() {
    let root = tempfile::tempdir().expect("a directory");
    let line = format!("log.dirs={}/${{env:ZONE}}", root.path().display());
    assert_eq!(load(&line, &[]).expect("valid").settings.log_dirs, [root.path().join("a")]);
    std::fs::create_dir(root.path().join("${env:ZONE}")).expect("made");
    assert!(load(&line, &[]).expect_err("refused").to_string().contains("literally named"));
}
