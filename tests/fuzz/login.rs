//! What clients send to log in, and the texts of the configuration that decide about it. The first byte
//! selects which.

use std::sync::LazyLock;

use ketcd::security::oauth::{KeySet, TokenRules, TokenVerifier};
use ketcd::security::principal::MappingRules;
use ketcd::security::sasl::jaas::JaasConfig;
use ketcd::security::sasl::scram::{Hash, Verifier};
use ketcd::security::sasl::{Mechanism, ServerExchange, Step};

/// The credential of every user.
static VERIFIER: LazyLock<Verifier> =
    LazyLock::new(|| Verifier::of_password(Hash::Sha256, "secret", b"salt", 1));
static TOKENS: LazyLock<TokenVerifier> = LazyLock::new(|| {
    let rules = TokenRules {
        audiences: Vec::new(),
        issuer: None,
        subject_claim: "sub".to_owned(),
        clock_skew_seconds: 0,
    };
    TokenVerifier::new(rules, KeySet::default())
});

fn advance(exchange: ServerExchange, message: &[u8]) -> Option<Step> {
    exchange.advance(message, |_, _| Some(VERIFIER.clone()), "def", b"key").ok()
}

pub fn run(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    let text = || std::str::from_utf8(data).unwrap_or_default();
    match kind % 6 {
        0 => drop(advance(ServerExchange::Begun(Mechanism::Plain), data)),
        1 => {
            let mut messages = data.splitn(2, |byte| *byte == 0);
            let first = messages.next().unwrap_or_default();
            let begun = advance(ServerExchange::Begun(Mechanism::Scram(Hash::Sha256)), first);
            let Some(Step::Challenge(_, exchange)) = begun else { return };
            // The client has not seen the nonce, hence cannot have signed it.
            assert_eq!(advance(exchange, messages.next().unwrap_or_default()), None);
        }
        2 => {
            let step = advance(ServerExchange::Begun(Mechanism::OauthBearer), data);
            let Some(Step::CheckToken(bearer)) = step else { return };
            assert!(TOKENS.check(bearer.token.reveal(), 0).is_err(), "there is no key");
        }
        3 => drop(KeySet::parse(data)),
        4 => drop(JaasConfig::parse(text()).map(|entry| entry.plain_users())),
        _ => drop(MappingRules::parse(text()).map(|rules| rules.apply("CN=alice,O=a"))),
    }
}
