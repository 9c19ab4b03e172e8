//! Sends declared operations by HTTP.

use percent_encoding::utf8_percent_encode;

use super::admin::ESCAPED_IN_VALUES;
use super::{Client, ClientError};
use crate::dto::CostResponse;
use crate::operations::{CostParameters, Question};

impl Client {
    /// Answers one of the [`operations`](crate::operations) for this client's tenant. Without a time limit of its own, it
    /// gets that of the client.
    ///
    /// # Errors
    /// As every call.
    pub async fn ask<Q: Question>(&self, question: &Q) -> Result<Q::Answer, ClientError> {
        let pairs = question.values().into_iter().filter_map(|(name, value)| {
            let value = value
                .or_else(|| (name == "timeoutMs").then(|| self.query_timeout_ms().to_string()))?;
            Some(format!(
                "{name}={}",
                utf8_percent_encode(&value, ESCAPED_IN_VALUES)
            ))
        });
        let path = format!("{}?{}", Q::ROUTE.path, Vec::from_iter(pairs).join("&"));
        self.get_of_tenant(&path).await
    }

    /// The bytes of the kept spans of this client's tenant, by the values of a field or by attribute key.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn cost(&self, parameters: &CostParameters) -> Result<CostResponse, ClientError> {
        self.ask(parameters).await
    }
}
