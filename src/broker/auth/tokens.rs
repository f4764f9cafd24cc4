//! Stores delegation tokens in etcd.

use std::collections::BTreeMap;

use ketcd_metadata::MetadataError;
use ketcd_metadata::image::ConfigEntity;
use ketcd_security::sasl::scram::{Hash, Verifier};
use ketcd_security::sasl::tokens::DelegationToken;

use super::Auth;

impl Auth {
    /// All tokens, also expired ones.
    pub fn tokens(&self) -> Vec<DelegationToken> {
        let image = self.cx.image();
        let tokens = image.configs.iter().filter_map(|(entity, entries)| match entity {
            ConfigEntity::Token(id) => DelegationToken::from_entries(id, entries),
            _ => None,
        });
        tokens.collect()
    }

    /// The token with this id, unless it has expired.
    pub fn token(&self, id: &str) -> Option<DelegationToken> {
        let image = self.cx.image();
        let entries = image.config(&ConfigEntity::Token(id.to_owned()))?;
        let token = DelegationToken::from_entries(id, entries)?;
        (token.expires_ms > self.cx.clock.now_ms()).then_some(token)
    }

    /// The credential for authentication with a token.
    pub fn token_verifier(&self, hash: Hash, id: &str) -> Option<Verifier> {
        let key = self.cx.broker_config().token_secret_key.as_ref()?;
        self.token(id).map(|token| DelegationToken::verifier(&token.id, key, hash))
    }

    /// Stores a new token.
    pub async fn create_token(&self, token: &DelegationToken, who: &str) -> Result<(), MetadataError> {
        let new = token.clone();
        self.change_token(&token.id, move |_| Ok::<_, MetadataError>(Some(new.clone()))).await?;
        self.cx.audit(who, format!("created a delegation token of {}", token.owner), 0);
        Ok(())
    }

    /// Changes the expiry time of a token. Returns false, and changes nothing, if it has already expired.
    pub async fn set_token_expiry(
        &self,
        id: &str,
        expires_ms: i64,
        who: &str,
    ) -> Result<bool, MetadataError> {
        let now_ms = self.cx.clock.now_ms();
        let change = move |current: Option<DelegationToken>| -> Result<_, Option<MetadataError>> {
            // Another broker may have expired it.
            let Some(token) = current.filter(|token| token.expires_ms > now_ms) else { return Err(None) };
            Ok((expires_ms > now_ms).then_some(DelegationToken { expires_ms, ..token }))
        };
        if let Err(error) = self.change_token(id, change).await {
            return error.map_or(Ok(false), Err);
        }
        self.cx.audit(who, "changed the expiry of a delegation token".to_owned(), 0);
        Ok(true)
    }

    pub async fn delete_expired_tokens(&self) -> Result<(), MetadataError> {
        let now_ms = self.cx.clock.earliest_ms();
        for token in self.tokens().into_iter().filter(|token| token.expires_ms <= now_ms) {
            let if_valid = move |current: Option<DelegationToken>| {
                Ok::<_, MetadataError>(current.filter(|token| token.expires_ms > now_ms))
            };
            self.change_token(&token.id, if_valid).await?;
        }
        Ok(())
    }

    /// Replaces a token by what `change` returns; `None` deletes it.
    async fn change_token<E: From<MetadataError> + Send + 'static>(
        &self,
        id: &str,
        change: impl Fn(Option<DelegationToken>) -> Result<Option<DelegationToken>, E> + Send + 'static,
    ) -> Result<(), E> {
        let token = id.to_owned();
        let change = move |current: &BTreeMap<String, String>| -> Result<_, E> {
            let changed = change(DelegationToken::from_entries(&token, current))?;
            Ok(changed.map(|token| token.to_entries()).unwrap_or_default())
        };
        self.cx.metadata.alter_config(ConfigEntity::Token(id.to_owned()), change).await?;
        Ok(())
    }
}
