//! Administration by HTTP, which a node accepts from its own machine, or with an admin token.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use http_body_util::{BodyExt, Full, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde::Serialize;
use serde::de::DeserializeOwned;
use spandrel_model::edits::RulesFile;
use spandrel_model::settings::{FileSetting, IndexedKeys, PolicyFile};
use tonic::body::Body;
use tower::ServiceExt;

use super::{Client, ClientError, TENANT_KEY, TOKEN_KEY};
use crate::dto::{
    ApplyPolicyRequest, ApplySettingRequest, CreateTenantRequest, DoneResponse, ErrorBody,
    IndexedKeysResponse, PolicyResponse, RulesResponse, SetIndexedKeysRequest,
    SetReplicationRequest, SetRetentionRequest, SettingResponse, StatusResponse, TenantsResponse,
};
use crate::limits::{MAX_CLIENT_ANSWER_BYTES, MAX_QUERY_STRING_BYTES};

/// Names of hosts and pods have many of the four that stay, and an address has little room.
pub(super) const ESCAPED_IN_VALUES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

impl Client {
    /// The node's state.
    ///
    /// # Errors
    /// As every call.
    pub async fn status(&self) -> Result<StatusResponse, ClientError> {
        self.get("/v1/status").await
    }

    /// The file of a setting that is in force.
    ///
    /// # Errors
    /// As every call.
    pub async fn setting<S: FileSetting>(&self) -> Result<SettingResponse, ClientError> {
        self.get(S::PATH).await
    }

    /// Checks and applies the text of a setting's file.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming the fault of the file, and as every call.
    pub async fn apply_setting<S: FileSetting>(
        &self,
        yaml: String,
    ) -> Result<SettingResponse, ClientError> {
        self.apply_setting_with::<S>(yaml, false).await
    }

    /// As [`Self::apply_setting`]. With `accept_loss`, an empty file of rules may remove all rules.
    ///
    /// # Errors
    /// As [`Self::apply_setting`].
    pub async fn apply_setting_with<S: FileSetting>(
        &self,
        yaml: String,
        accept_loss: bool,
    ) -> Result<SettingResponse, ClientError> {
        let body = ApplySettingRequest {
            yaml,
            version: None,
            accept_loss,
        };
        self.post(S::PATH, &body).await
    }

    /// The policy in force.
    ///
    /// # Errors
    /// As every call.
    pub async fn policy(&self) -> Result<PolicyResponse, ClientError> {
        self.get(PolicyFile::PATH).await
    }

    /// Checks and applies a policy file's text.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming line and field of a wrong file, and as every call.
    pub async fn apply_policy(&self, yaml: String) -> Result<PolicyResponse, ClientError> {
        self.post(PolicyFile::PATH, &ApplyPolicyRequest { yaml })
            .await
    }

    /// The attribute rules in force.
    ///
    /// # Errors
    /// As every call.
    pub async fn rules(&self) -> Result<RulesResponse, ClientError> {
        self.setting::<RulesFile>().await
    }

    /// Checks and applies a rules file's text.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming the wrong rule, and as every call.
    pub async fn apply_rules(&self, yaml: String) -> Result<RulesResponse, ClientError> {
        self.apply_setting::<RulesFile>(yaml).await
    }

    /// The keys of the search index.
    ///
    /// # Errors
    /// As every call.
    pub async fn indexed_keys(&self) -> Result<IndexedKeysResponse, ClientError> {
        self.get(IndexedKeys::PATH).await
    }

    /// Replaces the keys of the search index; with a `version`, only if that one is in force.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming a wrong key or the version in force, and as every call.
    pub async fn set_indexed_keys(
        &self,
        keys: Vec<String>,
        version: Option<u32>,
    ) -> Result<IndexedKeysResponse, ClientError> {
        let body = SetIndexedKeysRequest { keys, version };
        self.call(Method::PUT, IndexedKeys::PATH, Some(&body)).await
    }

    /// Changes how long kept traces are stored, such as `14d`.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it is shorter than now and `accept_loss` is false, and as every call.
    pub async fn set_retention(
        &self,
        retention: &str,
        accept_loss: bool,
    ) -> Result<(), ClientError> {
        let body = SetRetentionRequest {
            retention: retention.to_owned(),
            accept_loss,
        };
        self.change("/v1/admin/retention", &body).await
    }

    /// Changes the number of replicas, and returns before the copies are made. [`Self::cluster`] shows their progress.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it is lower than now and `accept_loss` is false, and as every call.
    pub async fn set_replication(
        &self,
        replication: u8,
        accept_loss: bool,
    ) -> Result<(), ClientError> {
        let body = SetReplicationRequest {
            replication: replication.into(),
            accept_loss,
        };
        self.change("/v1/admin/replication", &body).await
    }

    /// Confirms the node's clock, so that expiry goes on after a leap.
    ///
    /// # Errors
    /// [`ClientError::Refused`] unless the loss is accepted, if most nodes have another time, and as every call.
    pub async fn resume_expiry(&self, accept_loss: bool) -> Result<(), ClientError> {
        let route = format!("/v1/admin/retention/resume?acceptLoss={accept_loss}");
        let DoneResponse {} = self.call::<(), _>(Method::POST, &route, None).await?;
        Ok(())
    }

    /// Creates a tenant.
    ///
    /// # Errors
    /// As every call.
    pub async fn create_tenant(&self, tenant: &str) -> Result<(), ClientError> {
        let body = CreateTenantRequest {
            tenant: tenant.to_owned(),
        };
        self.change("/v1/admin/tenants", &body).await
    }

    /// The tenants, sorted.
    ///
    /// # Errors
    /// As every call.
    pub async fn tenants(&self) -> Result<Vec<String>, ClientError> {
        let answer: TenantsResponse = self.get("/v1/admin/tenants").await?;
        Ok(answer.tenants)
    }

    /// Writes kept traces to blocks and the index at once.
    ///
    /// # Errors
    /// As every call.
    pub async fn flush(&self) -> Result<(), ClientError> {
        let DoneResponse {} = self
            .call::<(), _>(Method::POST, "/v1/admin/flush", None)
            .await?;
        Ok(())
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call::<(), _>(Method::GET, path, None).await
    }

    /// As [`Self::get`], for the tenant of this client.
    pub(super) async fn get_of_tenant<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<T, ClientError> {
        if path.len() > MAX_QUERY_STRING_BYTES {
            return Err(ClientError::Invalid {
                field: "request",
                value: path.split('?').next().unwrap_or_default().to_owned(),
                message: format!(
                    "its address would have {} bytes, and the limit is {MAX_QUERY_STRING_BYTES}: shorten the query, such as with a pattern in place of a list of names",
                    path.len()
                ),
            });
        }
        let mut request = Request::builder().uri(path);
        if let Some(tenant) = &self.tenant {
            request = request.header(TENANT_KEY, tenant.as_encoded_bytes());
        }
        self.send(request, Vec::new()).await
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.call(Method::POST, path, Some(body)).await
    }

    /// Posts a change whose answer has no data.
    pub(super) async fn change(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<(), ClientError> {
        self.post(path, body).await.map(|DoneResponse {}| ())
    }

    pub(super) async fn call<B: Serialize, T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&B>,
    ) -> Result<T, ClientError> {
        let body = match body {
            Some(body) => serde_json::to_vec(body).map_err(|error| self.protocol(&error))?,
            None => Vec::new(),
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, "application/json");
        self.send(request, body).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        request: http::request::Builder,
        body: Vec<u8>,
    ) -> Result<T, ClientError> {
        let call = async { self.read_body(self.open_body(request, body).await?).await };
        let body = self.in_time(call).await?;
        serde_json::from_slice(&body).map_err(|error| self.protocol(&error))
    }

    /// Sends a request, and returns the unread body of a successful response.
    pub(super) async fn open_body(
        &self,
        request: http::request::Builder,
        body: Vec<u8>,
    ) -> Result<Body, ClientError> {
        let request = match &self.token {
            Some(token) => request.header(TOKEN_KEY, token.as_encoded_bytes()),
            None => request,
        };
        let request = request
            .body(Body::new(Full::new(Bytes::from(body))))
            .map_err(|error| self.protocol(&error))?;
        let response = self.transport.clone().oneshot(request).await;
        let response = response.map_err(|error| ClientError::connect(&self.addr, &*error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let body = self.read_body(response.into_body()).await?;
        match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => Err(ClientError::from_detail(body.error)),
            Err(_) => Err(ClientError::foreign(&self.addr, status)),
        }
    }

    async fn read_body(&self, body: Body) -> Result<Bytes, ClientError> {
        let body = Limited::new(body, MAX_CLIENT_ANSWER_BYTES).collect().await;
        Ok(body.map_err(|error| self.protocol(&error))?.to_bytes())
    }
}
