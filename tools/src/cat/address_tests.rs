//! Tests of the address and the settings that `cat` resolves. Nothing here opens a connection.

use super::*;

/// The bootstrap servers for this command line, given a config file with `in_file` and, if
/// `in_context` is set, a context whose file has that text.
fn resolved(line: &str, in_file: &str, in_context: Option<&str>) -> Result<String, Stop> {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("written");
        dir.path().join(name).display().to_string()
    };
    let mut words = vec!["-F".to_owned(), write("kcat.conf", in_file)];
    words.extend(line.split(' ').map(str::to_owned));
    let options = options::parse(&words).unwrap_or_else(|_| panic!("{line} is valid"));
    let context = in_context.map(|text| Context {
        bootstrap_server: "context:1".to_owned(),
        command_config: Some(write("client.properties", text)),
        url: None,
        protected: false,
    });
    let mut properties = settings::properties(&options)?;
    let brokers = address(&options, &mut properties, |_| Ok(context.map(|it| ("p".into(), it))))?;
    Ok(client(&brokers, &properties)?.bootstrap.join(","))
}

#[test]
fn addresses_have_the_same_precedence_as_in_other_commands() {
    let file = "metadata.broker.list=file:1";
    for (line, in_file, expected) in [
        ("-L --context p -b inline:1", file, "inline:1"),
        ("-L --context p -X metadata.broker.list=inline:1", file, "inline:1"),
        ("-L --context p", file, "context:1"),
        ("-L", file, "file:1"),
        ("-L", "", "context:1"),
    ] {
        assert_eq!(resolved(line, in_file, Some("")).as_deref(), Ok(expected), "{line}");
    }
    assert_eq!(resolved("-L", "", None).as_deref(), Ok(contexts::DEFAULT_ADDRESS));
    assert!(resolved("-P", "", None).is_err());
    assert!(resolved("-L -X bootstrap.servers=", "", Some("")).is_err());
}

#[test]
fn the_security_protocol_is_read_from_every_source() {
    // The file is missed only if the protocol is seen.
    let secured = "security.protocol=ssl\nssl.ca.location=absent";
    for result in [
        resolved("-L -b a:1 -X security.protocol=ssl -X ssl.ca.location=absent", "", None),
        resolved("-L -b a:1", secured, None),
        resolved("-L", "", Some(secured)),
        resolved("-L -b a:1 --context p", "", Some(secured)),
    ] {
        let stop = result.expect_err("rejected");
        assert!(stop.message().is_some_and(|said| said.contains("cannot read absent")), "{stop:?}");
    }
    assert_eq!(
        resolved("-L -b a:1 -X security.protocol=plaintext", "", None).as_deref(),
        Ok("a:1")
    );
}
