//! Tokens, access, and the record of changes.

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use spandrel_model::tenancy::AccessSetting;

use super::{Client, ClientError};
use crate::dto::{
    AccessResponse, AuditResponse, CreateTokenRequest, CreatedToken, DoneResponse, SessionResponse,
    SetAccessRequest, TokenRow, TokensResponse,
};

impl Client {
    /// The access mode, and everyone who comes without a token.
    ///
    /// # Errors
    /// As every call.
    pub async fn access(&self) -> Result<AccessResponse, ClientError> {
        self.get("/v1/admin/access").await
    }

    /// The token and the tenant of this client, as the node sees them.
    ///
    /// # Errors
    /// As every call.
    pub async fn session(&self) -> Result<SessionResponse, ClientError> {
        self.get("/v1/session").await
    }

    /// Changes the access mode.
    ///
    /// # Errors
    /// As every call.
    pub async fn set_access(&self, mode: impl Into<AccessSetting>) -> Result<(), ClientError> {
        let mode = mode.into();
        let body = SetAccessRequest {
            mode: mode.to_string(),
        };
        self.change("/v1/admin/access", &body).await
    }

    /// The tokens, by name.
    ///
    /// # Errors
    /// As every call.
    pub async fn tokens(&self) -> Result<Vec<TokenRow>, ClientError> {
        let answer: TokensResponse = self.get("/v1/admin/tokens").await?;
        Ok(answer.tokens)
    }

    /// Creates a token.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant, and as every call.
    pub async fn create_token(
        &self,
        request: &CreateTokenRequest,
    ) -> Result<CreatedToken, ClientError> {
        self.post("/v1/admin/tokens", request).await
    }

    /// Makes a token invalid.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown id, and as every call.
    pub async fn revoke_token(&self, id: &str) -> Result<(), ClientError> {
        let path = format!(
            "/v1/admin/tokens/{}",
            utf8_percent_encode(id, NON_ALPHANUMERIC)
        );
        let DoneResponse {} = self.call::<(), _>(Method::DELETE, &path, None).await?;
        Ok(())
    }

    /// The changes of settings, the newest first; `since` is a period such as `7d`, `None` for all that are known.
    ///
    /// # Errors
    /// As every call.
    pub async fn audit(&self, since: Option<&str>) -> Result<AuditResponse, ClientError> {
        let since = since.map(|since| {
            let since = utf8_percent_encode(since, NON_ALPHANUMERIC);
            format!("?since={since}")
        });
        let path = format!("/v1/admin/audit{}", since.unwrap_or_default());
        self.get(&path).await
    }
}
