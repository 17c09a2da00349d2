//! Tests of token validation.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use proptest::prelude::*;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::*;
use crate::testing::{claims, key_set, sign};

fn validate_with(keys: &KeySet, token: &str) -> Result<Claims, TokenError> {
    let rules = TokenRules {
        issuer: Some("idp".into()),
        audiences: Some(vec!["other".into(), "kafka".into()]),
        subject_claim: "sub".into(),
        clock_skew_ms: 30_000,
    };
    rules.validate(token, keys, 100_000)
}

fn with(name: &str, value: Value) -> Result<u64, TokenError> {
    let mut claims = claims();
    claims[name] = value;
    let token = sign(&json!({"alg": "EdDSA", "kid": "k"}), &claims);
    validate_with(&key_set(), &token).map(|claims| claims.lifetime_ms)
}

#[test]
fn every_claim_is_checked() {
    assert_eq!(with("aud", json!(["x", "kafka"])), Ok(100_000));
    assert_eq!(with("aud", json!("x")), Err(TokenError::Audience));
    assert_eq!(with("aud", Value::Null), Err(TokenError::Audience));
    assert_eq!(with("iss", json!("idp2")), Err(TokenError::Issuer));
    assert_eq!(with("exp", json!(80)), Ok(10_000));
    assert_eq!(with("exp", json!(70)), Err(TokenError::Expired));
    assert_eq!(with("exp", json!(-1e300)), Err(TokenError::Expired));
    assert_eq!(with("exp", Value::Null), Err(TokenError::Missing("exp")));
    assert_eq!(with("nbf", json!(130)), Ok(100_000));
    assert_eq!(with("nbf", json!(131)), Err(TokenError::NotYetValid));
    assert_eq!(with("sub", json!(" ")), Err(TokenError::Missing("subject")));
}

#[test]
fn without_an_expected_audience_only_a_token_without_one_is_valid() {
    let (issuer, subject_claim) = (Some("idp".into()), "sub".into());
    let rules = TokenRules { issuer, audiences: Some(Vec::new()), subject_claim, clock_skew_ms: 0 };
    let validate = |claims: &Value| {
        rules.validate(&sign(&json!({"alg": "EdDSA"}), claims), &key_set(), 100_000)
    };
    let mut claims = claims();
    assert_eq!(validate(&claims), Err(TokenError::Audience));
    claims.as_object_mut().unwrap().remove("aud");
    assert_eq!(validate(&claims).unwrap().user, "alice");
}

#[test]
fn a_token_cannot_choose_how_it_is_verified() {
    for (header, error) in [
        (json!({"alg": "none"}), TokenError::Unsigned),
        (json!({"alg": "HS256", "kid": "k"}), TokenError::Signature),
        (json!({"alg": "EdDSA", "kid": "other"}), TokenError::UnknownKey),
        (json!({"alg": "EdDSA", "crit": ["x"]}), TokenError::Malformed),
    ] {
        assert_eq!(validate_with(&key_set(), &sign(&header, &claims())), Err(error), "{header}");
    }
    let token = sign(&json!({"alg": "EdDSA"}), &claims());
    validate_with(&key_set(), &token).unwrap();
    let forged = token.replace(token.split('.').nth(1).unwrap(), &BASE64.encode("{}"));
    assert_eq!(validate_with(&key_set(), &forged), Err(TokenError::Signature));
}

#[test]
fn an_ecdsa_key_verifies_unless_it_is_for_encryption() {
    let random = SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(&P256, document.as_ref(), &random).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let keys = |purpose: &str| {
        let (x, y) = (BASE64.encode(x), BASE64.encode(y));
        let key = json!({"kty": "EC", "crv": "P-256", "use": purpose, "x": x, "y": y});
        KeySet::parse(json!({"keys": [key]}).to_string().as_bytes())
    };
    let signed = [json!({"alg": "ES256"}), claims()].map(|it| BASE64.encode(it.to_string()));
    let signed = signed.join(".");
    let signature = BASE64.encode(pair.sign(&random, signed.as_bytes()).unwrap());
    let valid = validate_with(&keys("sig").unwrap(), &format!("{signed}.{signature}"));
    assert_eq!(valid.unwrap().user, "alice");
    assert!(keys("enc").unwrap().is_empty());
}

#[test]
fn a_token_that_openssl_signed_is_valid_unless_the_key_is_for_another_algorithm() {
    // The modulus has a leading zero byte, as from Java.
    const MODULUS: &str = "\
        ALHH1QJTecly0OZXqxVumnB-y_-tc15Z9a_Qlw_Suq_46WgMlVbXxW5uv-WnccAXtdpKjaQEHgU9lkIsjkN-kitP\
        pi0f8moxiHu4wtF-S00OMTsgoJkdJeoIlceP1tzZ-dTkGAHIIn2DqyHZKb6NeXCbXcY7zYNZpFgjcVTv87FyZK9j\
        EnIaMT3x9BZ8Ephf5X6zRRl_IGoaAut0dJ2npbwC9nKmhO49CBKvzSm7HvV-R9MMp_8gaJ0XxuzFif0l16qX6HN4\
        Ru2sU9JrldE1h9zsimqCMt_DhLW5UulR9yEopJv8g6UFscHl7YPXfTI9wSPfdQVoYSAl3cIKQO093HM";
    const TOKEN: &str = "\
        eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhbGljZSIsImlzcyI6ImlkcCIsImF1ZCI6ImthZmthIiwiaWF0IjowLCJ\
        leHAiOjIwMH0.k7t3CnlruINEEMz-xwkdFYhe0g_IqhJcV31ckkW9fNxmncc_g9OQ22Iko0ykAeFXE2hkwVRKXha\
        gaY3lOl4D5cKmiHdZM6CJPZtoXkNpFE2Bl11S4bkh_WbM5DiwFXnEfaoG3R9KMTD8djhjmNeEhADPpQUgrDAyg7h\
        CGp8kaXsa8lkN6ZZMtceq6kl-bUO6lpATLxDZACDzE6YlmAuH4WXeFxwirpo9goRhvthVGAkDTvANQGlND91xaoz\
        pPrMtbUz-znmwKpG5IIuim-HhCDGHZW_xwHZXpzk2OBPJpMo1erf_agMG3hzOros6n3VZYfA5lMwIR3etzuC1Z7x\
        mLQ";
    for (algorithm, is_valid) in [("RS256", true), ("PS256", false)] {
        let set = json!({"keys": [{"kty": "RSA", "alg": algorithm, "n": MODULUS, "e": "AQAB"}]});
        let keys = KeySet::parse(set.to_string().as_bytes()).unwrap();
        assert_eq!(validate_with(&keys, TOKEN).is_ok(), is_valid);
    }
}

#[test]
fn an_es512_token_that_openssl_signed_is_valid() {
    const X: &str = "\
        AP28EFBoN9QzzEUPr0tHesSUn11dJr9SJh10SsPZsfxkc0meLK7qg0uzOWUbmmITn8i0PWTklfVfVZtqWdFYWNKg";
    const Y: &str = "\
        AHMV5vMfvgGNJc51bGLzsMJp0JTV6wE0Un5xndNZhuZICzGJ0ZL31KrQgTSP2kihdZ83mXx_m0A1BXRXFDd7zD4A";
    const TOKEN: &str = "\
        eyJhbGciOiJFUzUxMiJ9.eyJzdWIiOiJhbGljZSIsImlzcyI6ImlkcCIsImF1ZCI6ImthZmthIiwiaWF0IjowLCJ\
        leHAiOjIwMH0.AePH6mpQZH-H4o3-wHCCXpHV2RYGWFlndDG5XYPN0023nWoY6Ind47n7D6OgNfRlJBlILb3P3rk\
        b76Y-1GpDiXIwARUA0Sug0gXrLhibzin1DgK81tjQSMA95AQ4stVbbyFa2tmfaJhi3T4vq2yIiVRkGCxGiXQKguQ\
        TRF_3Pjmrtzhc";
    let set = json!({"keys": [{"kty": "EC", "crv": "P-521", "x": X, "y": Y}]});
    let keys = KeySet::parse(set.to_string().as_bytes()).unwrap();
    assert_eq!(validate_with(&keys, TOKEN).unwrap().user, "alice");
    assert_eq!(validate_with(&keys, &TOKEN.replace(".ey", ".ez")), Err(TokenError::Signature));
}

#[test]
fn a_client_keeps_a_token_for_half_of_its_lifetime() {
    let body = json!({"access_token": sign(&json!({}), &claims())}).to_string();
    assert_eq!(Token::from_response(body.as_bytes(), 100_000).unwrap().stale_at_ms, 150_000);
    assert_eq!(Token::new("opaque\n", 7).stale_at_ms, 7);
}

proptest! {
    #[test]
    fn noise_is_never_a_token(noise in "([.,= \x01aü]|e30|n,|auth=Bearer ){0,16}") {
        _ = Message::parse(&noise);
        prop_assert!(validate_with(&key_set(), &noise).is_err());
    }
}
