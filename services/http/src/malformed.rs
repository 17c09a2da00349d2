//! Rewords the errors of the parsers of queries, paths and bodies, which speak of Rust's types and
//! do not name the field.

use std::fmt::Display;
use std::sync::LazyLock;

use actix_web::error::QueryPayloadError;
use actix_web::web::Query;
use regex::Regex;
use serde::de::DeserializeOwned;

use crate::{ApiError, ApiResult};

/// How much of a body is searched for the name of a wrong value.
const LOOK_BACK_BYTES: usize = 256;

/// Checks one `name=value` of a query against `Q`, so that an error can name the parameter.
pub(crate) fn check_parameter<Q: DeserializeOwned>(pair: &str) -> ApiResult<()> {
    let Err(QueryPayloadError::Deserialize(error)) = Query::<Q>::from_query(pair) else {
        return Ok(());
    };
    let (name, value) = form_urlencoded::parse(pair.as_bytes()).next().unwrap_or_default();
    let why = match error.to_string().as_str() {
        text if text.starts_with("missing field") => return Ok(()),
        "invalid digit found in string" if value.parse::<i128>().is_ok() => "cannot be negative",
        "invalid digit found in string" | "cannot parse integer from empty string" => {
            "is not a whole number: write only digits"
        }
        text if text.ends_with("to fit in target type") => "is out of range",
        "provided string was not `true` or `false`" => "is neither true nor false",
        text => return Err(ApiError::bad_request(without_types(text)).at(name)),
    };
    Err(ApiError::bad_request(format!("{name}: '{value}' {why}")))
}

/// The error for a `body` that is not the JSON which the route takes.
pub(crate) fn body_error(body: &[u8], error: &serde_json::Error) -> ApiError {
    static LAST_FIELD: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#""([\w.]+)"\s*:\s*("[^"]*"|[\w.+-]+)$"#).expect("the pattern is valid")
    });
    let message = without_types(error);
    let line = body.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1));
    let read = error.column().saturating_sub(LOOK_BACK_BYTES)..error.column();
    let read = String::from_utf8_lossy(line.and_then(|it| it.get(read)).unwrap_or_default());
    let field = LAST_FIELD.captures(&read).filter(|_| message.starts_with("invalid "));
    match field.and_then(|it| it.get(1)) {
        Some(name) => ApiError::bad_request(message).at(name.as_str()),
        None => ApiError::bad_request(message).at("invalid JSON body"),
    }
}

/// Says what the integer types in a parser's message stand for.
pub(crate) fn without_types(error: impl Display) -> String {
    static INTEGER: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(expected|to) (?:an? )?([iu])(8|16|32|64|size)\b")
            .expect("the pattern is valid")
    });
    let reworded = |found: &regex::Captures<'_>| {
        let (_, [verb, sign, bits]) = found.extract();
        let range = match (sign, bits) {
            ("i", "16") => " up to 32767",
            ("i", "32") => " up to 2147483647",
            ("u", _) => " that is not negative",
            _ => "",
        };
        format!("{verb} a whole number{range}")
    };
    INTEGER.replace_all(&error.to_string(), reworded).into_owned()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only the errors are read")]
    struct Sample {
        name: String,
        limit: Option<usize>,
        offset: Option<i64>,
        latest: Option<bool>,
    }

    #[test]
    fn a_wrong_parameter_is_named_with_its_value() {
        for (pair, message) in [
            ("offset=1%2C000", "offset: '1,000' is not a whole number: write only digits"),
            ("offset=", "offset: '' is not a whole number: write only digits"),
            ("offset=99999999999999999999", "offset: '99999999999999999999' is out of range"),
            ("limit=-1", "limit: '-1' cannot be negative"),
            ("latest=yes", "latest: 'yes' is neither true nor false"),
        ] {
            assert_eq!(check_parameter::<Sample>(pair).unwrap_err().message, message);
        }
        for pair in ["offset=-1", "other=x", ""] {
            check_parameter::<Sample>(pair).unwrap();
        }
    }

    #[test]
    fn a_wrong_field_is_named_without_its_type() {
        let message = |body: &str| {
            body_error(body.as_bytes(), &serde_json::from_str::<Sample>(body).unwrap_err()).message
        };
        let negative = message("{\"name\": \"a\",\n \"limit\": -1}");
        assert!(negative.starts_with("limit: ") && negative.contains("not negative"), "{negative}");
        assert!(message(r#"{"offset":"1,000"}"#).starts_with("offset: invalid type"));
        assert!(message(r#"{"limit": 1}"#).starts_with("invalid JSON body: missing field"));
    }
}
