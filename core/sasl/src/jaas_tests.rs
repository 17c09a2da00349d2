//! Tests of the JAAS parser.

use proptest::prelude::*;

use super::*;
use crate::testing::PLAIN;

#[test]
fn options_are_quoted_or_bare_with_escapes_and_comments() {
    let text = format!(
        "{PLAIN} /* a\n comment */ Required \"user_a@b\" = 'x;y' // more\n \
         user_b=p-1.x/*c*/ user_c=\"\\\"\\\\\\t\\101\\477//ü\";"
    );
    let module = Module::from_setting("key", &text).unwrap();
    let users: Vec<_> = module.prefixed("user_").map(|(name, it)| (name, it.expose())).collect();
    assert_eq!(users, [("a@b", "x;y"), ("b", "p-1.x"), ("c", "\"\\\tA'7//ü")]);
}

#[test]
fn errors_say_what_is_missing_and_quote_no_password() {
    for (rest, said) in [
        ("required password=\"s3cret\"", "';'"),
        ("password=s3cret;", "required, requisite"),
        ("required password=\"s3cret;", "closing quote"),
        ("required password=a s3cret;", "'='"),
        ("required\n\npassword=;s3cret", "line 3"),
        ("required password=a;s3cret", "only one"),
        ("required /* s3cret", "comment"),
    ] {
        let error = Module::from_setting("key", &format!("{PLAIN} {rest}")).unwrap_err();
        assert!(error.reason.contains(said) && !error.reason.contains("s3cret"), "{error}");
    }
}

#[test]
fn only_the_section_in_use_must_be_supported() {
    let text = format!(
        "Client {{ com.sun.security.auth.module.Krb5LoginModule required; }};\n\
         KafkaServer {{ {PLAIN} required user_a=b; {PLAIN} optional; }};\n\
         Expanded {{ {PLAIN} required user_a=\"${{secret}}\"; }};"
    );
    let file = JaasFile::parse("key", "/jaas.conf", &text).unwrap();
    assert_eq!(file.modules(&["a.KafkaServer", "KafkaServer"]).unwrap().len(), 2);
    assert!(file.modules(&["Absent"]).unwrap().is_empty());
    let error = file.modules(&["Client"]).unwrap_err().reason;
    assert!(error.contains("/jaas.conf") && error.contains("Kerberos"), "{error}");
    assert!(file.modules(&["Expanded"]).unwrap_err().reason.contains("not expanded"));
}

proptest! {
    #[test]
    fn written_credentials_are_read_back(user in "(?s).*", password in "(?s).*") {
        let module = Module::from_setting("key", &scram_jaas_config(&user, &password)).unwrap();
        prop_assert_eq!(module.option("username"), Some(user.as_str()));
        prop_assert_eq!(module.option("password"), Some(password.as_str()));
    }

    #[test]
    fn noise_never_panics(text in r#"([{};="'\\/* \nü07a]|required){0,40}"#) {
        _ = Module::from_setting("key", &text);
        _ = JaasFile::parse("key", "path", &text);
    }
}
