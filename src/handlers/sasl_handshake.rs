//! SaslHandshake (key 17), v0-1. The client chooses a mechanism; its tokens follow in SaslAuthenticate.
//!
//! - v0: the tokens follow without a header.
//!
//! If the mechanism is not enabled, the connection is closed after the response.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslHandshakeRequest, SaslHandshakeResponse};
use ketcd_base::types::shortened;
use ketcd_protocol::error::ErrorCode;
use ketcd_security::sasl::{Mechanism, ServerExchange};

use super::dispatch::endpoint::{LOGGED_CHARS_MAX, RawApi, RequestContext, Versions, decode, encode};
use super::dispatch::reply::{CloseReason, Reply, Response};
use super::dispatch::wire::text;

impl RawApi for SaslHandshakeRequest {
    const KEY: i16 = ApiKey::SaslHandshake as i16;
    const VERSIONS: Versions = 0..=1;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request: Self = decode(&context, body)?;
        let response = begin(&context, &request.mechanism);
        let is_refused = response.error_code == ErrorCode::UnsupportedSaslMechanism.code();
        let then_close = is_refused.then(|| not_enabled(&request.mechanism));
        let frame = encode::<Self>(&context, &response)?;
        Ok(Reply::Ready(Ok(Response { then_close, ..frame.into() })))
    }
}

fn begin(context: &RequestContext, mechanism: &str) -> SaslHandshakeResponse {
    let response = SaslHandshakeResponse::default();
    let Some(sasl) = context.listener().and_then(|listener| listener.security.sasl.as_ref()) else {
        return response.with_error_code(ErrorCode::IllegalSaslState.code());
    };
    let code = match Mechanism::named(mechanism).filter(|one| sasl.mechanisms.contains(one)) {
        None => ErrorCode::UnsupportedSaslMechanism,
        Some(mechanism) => match context.connection.login.begin(ServerExchange::Begun(mechanism)) {
            Ok(()) => {
                context.connection.login.set_bare_tokens(context.version == 0);
                ErrorCode::None
            }
            Err(_) => ErrorCode::IllegalSaslState,
        },
    };
    let mechanisms = sasl.mechanisms.iter().map(|mechanism| text(mechanism.name()));
    response.with_error_code(code.code()).with_mechanisms(mechanisms.collect())
}

fn not_enabled(mechanism: &str) -> CloseReason {
    CloseReason::MechanismNotEnabled { mechanism: shortened(mechanism, LOGGED_CHARS_MAX).into_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_about_a_mechanism_is_short() {
        assert!(not_enabled("PLAIN").to_string().ends_with("not enabled: PLAIN"));
        assert!(not_enabled(&"M".repeat(32_767)).to_string().len() < 200);
    }
}
