//! Credentials and messages of SCRAM (RFC 5802, RFC 7677), as in `org.apache.kafka.common.security.scram`.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ketcd_base::types::enumeration;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq as _;

use super::{ChallengeError, Field, LoginError};
use crate::Secret;

/// Iterations of new credentials (`ScramMechanism`).
pub const ITERATIONS: u32 = 4_096;
/// Maximum number of iterations that a credential may have: one authentication then costs some 20 ms.
pub const ITERATIONS_MAX: u32 = 100_000;

enumeration! {
    /// The hash function of a mechanism, with Kafka's code for it (`ScramMechanism.type`).
    pub enum Hash {
        /// SCRAM-SHA-256
        Sha256 = 1,
        /// SCRAM-SHA-512
        Sha512 = 2,
    }
}

impl Hash {
    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), bytes).as_ref().to_vec()
    }

    fn sign(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac(), key), text).as_ref().to_vec()
    }

    /// `Hi` of RFC 5802: the salted password. Costs about 0.2 microseconds for each iteration.
    pub fn salted(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; length];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

/// What a broker stores to check a password. The password cannot be computed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
    /// Iterations of the hash function.
    pub iterations: u32,
}

impl Verifier {
    pub fn of_password(hash: Hash, password: &str, salt: &[u8], iterations: u32) -> Self {
        Self::of_salted(hash, &hash.salted(password, salt, iterations), salt, iterations)
    }

    /// The verifier of a password that the client has salted (`AlterUserScramCredentials`).
    pub fn of_salted(hash: Hash, salted_password: &[u8], salt: &[u8], iterations: u32) -> Self {
        Self {
            salt: salt.to_vec(),
            stored_key: hash.digest(&hash.sign(salted_password, b"Client Key")),
            server_key: hash.sign(salted_password, b"Server Key"),
            iterations,
        }
    }

    /// The verifier with these keys, which another broker stored.
    pub fn of_keys(salt: &[u8], stored_key: &[u8], server_key: &[u8], iterations: u32) -> Self {
        let [salt, stored_key, server_key] = [salt, stored_key, server_key].map(<[u8]>::to_vec);
        Self { salt, stored_key, server_key, iterations }
    }

    /// The salt, `StoredKey` and `ServerKey` of RFC 5802.
    pub fn keys(&self) -> [&[u8]; 3] {
        [&self.salt, &self.stored_key, &self.server_key]
    }

    /// A verifier that no password fits, for users that do not exist: a client cannot see the difference
    /// before its proof is refused.
    pub fn of_unknown_user(hash: Hash, user: &str, process_key: &[u8]) -> Self {
        let salt = hash.sign(process_key, user.as_bytes());
        let salt = salt.get(..16).unwrap_or_default().to_vec();
        Self { salt, stored_key: Vec::new(), server_key: vec![0], iterations: ITERATIONS }
    }

    /// Kafka's text form (`ScramCredentialUtils.credentialToString`).
    pub fn to_text(&self) -> String {
        let Self { salt, stored_key, server_key, iterations } = self;
        let [salt, stored, server] = [salt, stored_key, server_key].map(|bytes| STANDARD.encode(bytes));
        format!("salt={salt},stored_key={stored},server_key={server},iterations={iterations}")
    }

    /// Reads [`Verifier::to_text`].
    pub fn parse(text: &str) -> Option<Self> {
        let value = |name: &str| text.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
        let bytes = |name| STANDARD.decode(value(name)?).ok();
        Some(Self {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: value("iterations")?.parse().ok()?,
        })
    }

    /// Whether this is the verifier of `password`. Costs as much as [`Verifier::of_password`].
    pub fn accepts(&self, hash: Hash, password: &Secret) -> bool {
        let other = Self::of_password(hash, password.reveal(), &self.salt, self.iterations);
        other.stored_key.ct_eq(&self.stored_key).into()
    }
}

/// The client's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFirst {
    /// The user, or the id of a delegation token.
    pub user: String,
    /// Whether the client authenticates with a delegation token.
    pub is_token: bool,
    nonce: String,
    /// `n,,` or `y,,` with the user to act as.
    header: String,
    /// The message without the header.
    bare: String,
}

impl ClientFirst {
    pub fn parse(message: &[u8]) -> Result<Self, LoginError> {
        let text = std::str::from_utf8(message).map_err(|_| LoginError::NotUtf8)?;
        let (binding, rest) = text.split_once(',').ok_or(LoginError::Missing(Field::Header))?;
        let (acts_as, bare) = rest.split_once(',').ok_or(LoginError::Missing(Field::Header))?;
        if !["n", "y"].contains(&binding) {
            return Err(LoginError::ChannelBinding);
        }

        let mut fields = bare.split(',');
        let mut next_field = |prefix: &str| fields.next().and_then(|field| field.strip_prefix(prefix));
        let user = next_field("n=").ok_or(LoginError::Missing(Field::User))?;
        let nonce = next_field("r=").ok_or(LoginError::Missing(Field::Nonce))?;
        let is_token = fields.any(|field| field == "tokenauth=true");

        let user = unescaped(user).ok_or(LoginError::Malformed(Field::User))?;
        if !acts_as.is_empty() && acts_as.strip_prefix("a=").and_then(unescaped).as_ref() != Some(&user) {
            return Err(LoginError::ActsAsAnotherUser);
        }
        if nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(LoginError::Malformed(Field::Nonce));
        }

        let header = format!("{binding},{acts_as},");
        Ok(Self { user, is_token, nonce: nonce.to_owned(), header, bare: bare.to_owned() })
    }
}

/// The server's side after its first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerExchange {
    hash: Hash,
    verifier: Verifier,
    nonce: String,
    /// The client's part of `nonce`.
    client_nonce: String,
    /// Header of the client in base64.
    binding: String,
    /// The messages so far, as far as they are signed.
    messages: String,
}

impl ServerExchange {
    /// Answers the client's first message. `nonce` is random.
    pub fn begin(hash: Hash, first: &ClientFirst, verifier: Verifier, nonce: &str) -> (Self, String) {
        let nonce = format!("{}{nonce}", first.nonce);
        let reply = format!("r={nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations);
        let messages = format!("{},{reply}", first.bare);
        let client_nonce = first.nonce.clone();
        let binding = STANDARD.encode(&first.header);
        (Self { hash, verifier, nonce, client_nonce, binding, messages }, reply)
    }

    /// Checks the client's last message. Returns the server's, which proves that the server knows the user.
    pub fn finish(&self, message: &[u8]) -> Result<String, LoginError> {
        let text = std::str::from_utf8(message).map_err(|_| LoginError::NotUtf8)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(LoginError::Missing(Field::Proof))?;

        let mut fields = without_proof.split(',');
        if fields.next().and_then(|field| field.strip_prefix("c=")) != Some(&self.binding) {
            return Err(LoginError::Changed(Field::Header));
        }
        // Without this check, an attacker could repeat the messages of another exchange (CVE-2024-56128).
        // librdkafka before 2.6.1 sends its own part twice.
        let repeated = fields.next().and_then(|field| field.strip_prefix("r=")?.strip_suffix(&self.nonce));
        if !repeated.is_some_and(|repeated| repeated.is_empty() || repeated == self.client_nonce) {
            return Err(LoginError::Changed(Field::Nonce));
        }

        let proof = STANDARD.decode(proof).map_err(|_| LoginError::Malformed(Field::Proof))?;
        let signed = format!("{},{without_proof}", self.messages);
        let signature = self.hash.sign(&self.verifier.stored_key, signed.as_bytes());
        let client_key = xor(&proof, &signature).ok_or(LoginError::Malformed(Field::Proof))?;
        if !bool::from(self.hash.digest(&client_key).ct_eq(&self.verifier.stored_key)) {
            return Err(LoginError::WrongPassword);
        }
        Ok(format!("v={}", STANDARD.encode(self.hash.sign(&self.verifier.server_key, signed.as_bytes()))))
    }
}

/// The client's side.
#[derive(Debug, Clone)]
pub struct ClientExchange {
    hash: Hash,
    password: Secret,
    nonce: String,
    bare: String,
}

impl ClientExchange {
    /// Returns the first message. `nonce` is random.
    pub fn begin(hash: Hash, user: &str, password: &Secret, nonce: &str) -> (Self, String) {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{bare}");
        (Self { hash, password: password.clone(), nonce: nonce.to_owned(), bare }, message)
    }

    /// Returns the last message, and the one that the server must answer.
    pub fn respond(&self, message: &[u8]) -> Result<(String, String), ChallengeError> {
        let text = std::str::from_utf8(message).map_err(|_| ChallengeError::NotUtf8)?;
        let value = |name: &str| text.split(',').find_map(|part| part.strip_prefix(name));
        let nonce =
            value("r=").filter(|nonce| nonce.starts_with(&self.nonce)).ok_or(ChallengeError::OtherNonce)?;
        let salt = value("s=").and_then(|salt| STANDARD.decode(salt).ok()).ok_or(ChallengeError::NoSalt)?;
        let iterations =
            value("i=").and_then(|count| count.parse().ok()).ok_or(ChallengeError::NoIterations)?;
        if !(1..=ITERATIONS_MAX).contains(&iterations) {
            return Err(ChallengeError::TooManyIterations);
        }

        let salted = self.hash.salted(self.password.reveal(), &salt, iterations);
        let client_key = self.hash.sign(&salted, b"Client Key");
        let without_proof = format!("c={},r={nonce}", STANDARD.encode("n,,"));
        let signed = format!("{},{text},{without_proof}", self.bare);
        let signature = self.hash.sign(&self.hash.digest(&client_key), signed.as_bytes());
        let proof = xor(&client_key, &signature).unwrap_or_default();

        let server_key = self.hash.sign(&salted, b"Server Key");
        let expected = format!("v={}", STANDARD.encode(self.hash.sign(&server_key, signed.as_bytes())));
        Ok((format!("{without_proof},p={}", STANDARD.encode(proof)), expected))
    }
}

fn xor(left: &[u8], right: &[u8]) -> Option<Vec<u8>> {
    (left.len() == right.len()).then(|| left.iter().zip(right).map(|(a, b)| a ^ b).collect())
}

/// A name in which `=2C` means `,` and `=3D` means `=`.
fn unescaped(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return None,
        };
        text.push(character);
        text.push_str(rest);
    }
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    #[test]
    fn messages_are_those_of_rfc_7677() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let verifier = Verifier::of_password(Hash::Sha256, "pencil", &salt, 4096);
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let (client, first) = ClientExchange::begin(Hash::Sha256, "user", &"pencil".into(), nonce);
        assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let parsed = ClientFirst::parse(first.as_bytes()).unwrap();
        let (server, reply) =
            ServerExchange::begin(Hash::Sha256, &parsed, verifier, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        assert_eq!(
            reply,
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let (last, expected) = client.respond(reply.as_bytes()).unwrap();
        assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{last}");
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(server.finish(last.as_bytes()), Ok(expected));
    }

    fn login(password: &str, change: impl Fn(String) -> String) -> Result<String, LoginError> {
        let verifier = Verifier::of_password(Hash::Sha512, "right", b"salt", ITERATIONS);
        let (client, first) = ClientExchange::begin(Hash::Sha512, "a,b=c", &password.into(), "abc");
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        assert_eq!(first.user, "a,b=c");
        let (server, reply) = ServerExchange::begin(Hash::Sha512, &first, verifier, "def");
        server.finish(change(client.respond(reply.as_bytes()).unwrap().0).as_bytes())
    }

    #[test]
    fn wrong_password_nonce_or_header_is_refused() {
        assert!(login("right", |last| last).is_ok());
        assert_eq!(login("wrong", |last| last), Err(LoginError::WrongPassword));
        assert_eq!(
            login("right", |last| last.replace("r=abcdef", "r=abcdeg")),
            Err(LoginError::Changed(Field::Nonce))
        );
        assert_eq!(
            login("right", |last| last.replace("r=abc", "r=abdabc")),
            Err(LoginError::Changed(Field::Nonce))
        );
        let unsigned = login("right", |last| last.replace("r=abc", "r=abcabc"));
        assert_eq!(unsigned, Err(LoginError::WrongPassword), "librdkafka's nonce must be signed");
        assert_eq!(
            login("right", |last| last.replace("c=biws", "c=eSws")),
            Err(LoginError::Changed(Field::Header))
        );
        assert!(login("right", |last| last.replace(",p=", ",p=AAAA")).is_err());
    }

    #[test]
    fn client_cannot_act_as_another_user() {
        assert!(ClientFirst::parse(b"n,a=alice,n=alice,r=x").is_ok());
        for bad in [
            &b"n,a=admin,n=alice,r=x"[..],
            b"p=tls-unique,,n=a,r=x",
            b"n,,n=a=xx,r=x",
            b"n,,n=,r=x",
            b"n,,n=a,r=",
            b"n,,r=x",
            b"",
            b"\xff",
        ] {
            assert!(ClientFirst::parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn verifier_has_kafkas_text_form_and_contains_no_password() {
        let verifier = Verifier::of_password(Hash::Sha256, "pencil", b"0123", ITERATIONS);
        let text = verifier.to_text();
        assert!(
            text.starts_with("salt=MDEyMw==,stored_key=") && text.ends_with(",iterations=4096"),
            "{text}"
        );
        assert_eq!(Verifier::parse(&text), Some(verifier.clone()));
        assert!(verifier.accepts(Hash::Sha256, &"pencil".into()));
        assert!(!verifier.accepts(Hash::Sha256, &"pen".into()));
        assert!(!Verifier::of_unknown_user(Hash::Sha256, "x", b"key").accepts(Hash::Sha256, &"".into()));
        assert_eq!(Verifier::parse("salt=x"), None);
    }
}
