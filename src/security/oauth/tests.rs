use serde_json::json;
use support::tokens::Signer;

use super::*;

const NOW: i64 = 1_700_000_000;

fn rules() -> TokenRules {
    TokenRules {
        audiences: vec!["kafka".to_owned()],
        issuer: Some("https://issuer".to_owned()),
        subject_claim: "sub".to_owned(),
        clock_skew_seconds: 30,
    }
}

fn claims() -> Value {
    json!({"sub": "alice", "iss": "https://issuer", "aud": ["web", "kafka"], "exp": NOW + 60, "iat": NOW})
}

#[test]
fn only_complete_and_signed_tokens_are_accepted() {
    let signer = Signer::generate();
    let other = Signer::generate();
    let keys = json!({"keys": [signer.key("1"), other.key("2"), {"kty": "oct", "k": "x"}]});
    let verifier = TokenVerifier::new(rules(), KeySet::parse(keys.to_string().as_bytes()).unwrap());
    let header = json!({"alg": "ES256", "kid": "1"});
    let good = signer.sign(&header, &claims());
    assert_eq!(verifier.check(&good, NOW), Ok(Claims { user: "alice".into(), expires_seconds: NOW + 60 }));
    assert_eq!(verifier.check(&good, NOW + 100), Err(TokenError::Expired));
    assert_eq!(verifier.check(&good, NOW - 100), Err(TokenError::NotYetValid));
    assert_eq!(verifier.check(&other.sign(&header, &claims()), NOW), Err(TokenError::Signature));
    for (header, error) in [
        (json!({"alg": "none", "kid": "1"}), TokenError::Algorithm),
        (json!({"alg": "HS256", "kid": "1"}), TokenError::Algorithm),
        (json!({"alg": "RS256", "kid": "1"}), TokenError::Algorithm),
        (json!({"alg": "ES256", "kid": "3"}), TokenError::UnknownKey),
    ] {
        assert_eq!(verifier.check(&signer.sign(&header, &claims()), NOW), Err(error), "{header}");
    }
    assert!(verifier.check(&other.sign(&json!({"alg": "ES256"}), &claims()), NOW).is_ok(), "any key may fit");
    for (name, value, error) in [
        ("exp", Value::Null, TokenError::Expired),
        ("iss", json!("https://other"), TokenError::Issuer),
        ("aud", json!("web"), TokenError::Audience),
        ("aud", Value::Null, TokenError::Audience),
        ("sub", json!(""), TokenError::Subject),
        ("nbf", json!(NOW + 500), TokenError::NotYetValid),
    ] {
        let mut claims = claims();
        claims[name] = value;
        assert_eq!(verifier.check(&signer.sign(&header, &claims), NOW), Err(error), "{claims}");
    }
    for text in ["", "a.b", "a.b.c", &good.replace('.', ""), &format!("{good}x.")] {
        assert!(verifier.check(text, NOW).is_err(), "{text}");
    }
}

/// RFC 7515, appendix A.2.
const RSA_MODULUS: &str = "\
    ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yR\
    T-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXB\
    dQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9ia\
    GNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
const RSA_TOKEN: &str = "\
    eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19\
    yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt\
    _O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb\
    1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI\
    8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";

fn verifier_with(keys: &[Value]) -> TokenVerifier {
    TokenVerifier::new(rules(), KeySet::parse(json!({"keys": keys}).to_string().as_bytes()).unwrap())
}

#[test]
fn rsa_signature_of_rfc_7515_is_accepted_with_each_form_of_the_key() {
    let modulus = decode(RSA_MODULUS).unwrap();
    let signed_integer = URL_SAFE_NO_PAD.encode([&[0], modulus.as_slice()].concat());
    let other_alphabet = base64::engine::general_purpose::STANDARD.encode(&modulus);
    for (n, e) in [(RSA_MODULUS, "AQAB"), (&signed_integer, "AAEAAQ"), (&other_alphabet, "AQAB")] {
        let mut verifier = verifier_with(&[json!({"kty": "RSA", "e": e, "n": n})]);
        verifier.rules =
            TokenRules { audiences: Vec::new(), issuer: None, subject_claim: "iss".to_owned(), ..rules() };
        assert_eq!(verifier.check(RSA_TOKEN, 1_300_819_000).unwrap().user, "joe", "{n}");
    }
}

#[test]
fn keys_may_share_an_id_and_those_for_encryption_check_no_token() {
    let signer = Signer::generate();
    let other = Signer::generate();
    let header = json!({"alg": "ES256", "kid": "1"});
    let rsa = json!({"kty": "RSA", "kid": "1", "e": "AQAB", "n": RSA_MODULUS});
    let malformed = json!({"kty": "EC", "kid": 1, "x": null});
    for (name, value) in [("use", json!("enc")), ("key_ops", json!(["deriveKey"]))] {
        let mut encrypting = other.key("1");
        encrypting[name] = value;
        let mut keys = [rsa.clone(), signer.key("1"), encrypting, malformed.clone()];
        for _ in 0..keys.len() {
            keys.rotate_left(1);
            let verifier = verifier_with(&keys);
            assert!(verifier.check(&signer.sign(&header, &claims()), NOW).is_ok());
            assert_eq!(verifier.check(&other.sign(&header, &claims()), NOW), Err(TokenError::Signature));
        }
    }
}

#[tokio::test]
async fn client_may_act_only_as_the_user_of_its_token() {
    let signer = Signer::generate();
    let verifier = verifier_with(&[signer.key("1")]);
    let token = signer.sign(&json!({"alg": "ES256", "kid": "1"}), &claims());
    for (header, error) in [("n,,", None), ("n,a=alice,", None), ("n,a=admin,", Some(TokenError::OtherUser))]
    {
        let bearer = read_bearer(format!("{header}\x01auth=Bearer {token}\x01\x01").as_bytes()).unwrap();
        assert_eq!(verifier.log_in(&bearer, || NOW).await.err(), error, "{header}");
    }
}

#[test]
fn token_is_read_from_the_message_of_the_mechanism() {
    let bearer = |user: Option<&str>| Ok(Bearer { token: "a.b.c".into(), acts_as: user.map(str::to_owned) });
    assert_eq!(read_bearer(b"n,,\x01auth=Bearer a.b.c\x01\x01"), bearer(None));
    assert_eq!(read_bearer(b"n,,\x01host=x\x01auth=bearer a.b.c\x01\x01"), bearer(None));
    assert_eq!(read_bearer(b"n,a=CN=3Da=2Cb,\x01auth=Bearer a.b.c\x01\x01"), bearer(Some("CN=a,b")));
    for bad in [
        &b""[..],
        b"n,admin,\x01auth=Bearer x\x01\x01",
        b"p=tls-unique,,\x01auth=Bearer x\x01\x01",
        b"n,,\x01\x01",
        b"n,,\x01auth=x\x01\x01",
        b"n,,\x01auth=Basic x\x01\x01",
    ] {
        assert!(read_bearer(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn key_set_without_a_usable_key_is_an_error() {
    for text in ["", "{}", r#"{"keys": []}"#, r#"{"keys": [{"kty": "oct", "k": "x"}]}"#] {
        assert!(KeySet::parse(text.as_bytes()).is_err(), "{text}");
    }
}
