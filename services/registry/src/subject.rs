//! Subject names. `:.name:s` is the subject `s` in a context, which has ids of its own.

use crate::error::{INVALID_SUBJECT, Result, fail};

const MAX_SUBJECT_BYTES: usize = 1024;

/// Splits a subject into the prefix of its context, empty for the default one, and the rest.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |at| at + 3))
}

/// Removes the explicit prefix of the default context.
pub(crate) fn canonical(subject: &str) -> &str {
    subject.trim_start_matches(":.:")
}

/// The subject that `name` means when it is used in the context of `user`.
pub(crate) fn relative_to(user: &str, name: &str) -> String {
    match split(name) {
        ("", _) => format!("{}{name}", split(user).0),
        _ => canonical(name).to_owned(),
    }
}

/// The topic whose ACLs apply; `None` for the whole registry or a whole context.
pub(crate) fn topic_of(subject: &str) -> Option<&str> {
    let name = Some(split(subject).1).filter(|name| !name.is_empty())?;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).or(Some(name))
}

/// Checks a name before something new is stored under it.
pub(crate) fn check(subject: &str) -> Result<()> {
    if subject.len() > MAX_SUBJECT_BYTES || subject.contains(char::is_control) {
        let text = format!("a subject has at most {MAX_SUBJECT_BYTES} bytes and no control codes");
        return fail(INVALID_SUBJECT, text);
    }
    Ok(())
}
