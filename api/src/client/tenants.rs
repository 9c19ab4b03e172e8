//! Tenants, their limits, and the sampling of their programs.

use std::time::Duration;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{Client, ClientError};
use crate::dto::{
    AllowSamplersRequest, AppliedLimits, ApplyLimitsRequest, DeletionResponse, EraseNamesRequest,
    EraseRequest, ErasureResponse, LimitsResponse, SamplingResponse, SetLimitsRequest,
    SetSamplingRequest, TenantKeysResponse, TenantResponse,
};
use crate::limits::LEAST_ERASE_TIMEOUT_MS;

fn path(tenant: &str) -> String {
    let tenant = utf8_percent_encode(tenant, NON_ALPHANUMERIC);
    format!("/v1/admin/tenants/{tenant}")
}

impl Client {
    /// A tenant with its limits and its lost spans. A token that may read its traces is enough.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant, and as every call.
    pub async fn tenant(&self, tenant: &str) -> Result<TenantResponse, ClientError> {
        let name = utf8_percent_encode(tenant, NON_ALPHANUMERIC);
        self.get(&format!("/v1/tenant?tenant={name}")).await
    }

    /// As [`Self::tenant`], for the tenant of this client: that of its options, else that of its token, else `default`.
    ///
    /// # Errors
    /// As [`Self::tenant`].
    pub async fn own_tenant(&self) -> Result<TenantResponse, ClientError> {
        match self.tenant.as_ref().and_then(|name| name.to_str().ok()) {
            Some(name) => self.tenant(name).await,
            None => self.get("/v1/tenant").await,
        }
    }

    /// Says which attribute keys of a tenant are indexed. A token that may read its traces is enough.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant, and as every call.
    pub async fn tenant_keys(&self, tenant: &str) -> Result<TenantKeysResponse, ClientError> {
        let name = utf8_percent_encode(tenant, NON_ALPHANUMERIC);
        self.get(&format!("/v1/tenant/keys?tenant={name}")).await
    }

    /// Sets and removes limits of a tenant.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the rule that a limit breaks, and as every call.
    pub async fn set_limits(
        &self,
        tenant: &str,
        limits: &SetLimitsRequest,
    ) -> Result<(), ClientError> {
        self.set_limits_with(tenant, limits, false).await.map(drop)
    }

    /// As [`Self::set_limits`], and returns the differences. With `accepts_loss`, a lower limit may hide stored traces.
    ///
    /// # Errors
    /// As [`Self::set_limits`].
    pub async fn set_limits_with(
        &self,
        tenant: &str,
        limits: &SetLimitsRequest,
        accepts_loss: bool,
    ) -> Result<AppliedLimits, ClientError> {
        let route = format!("{}?acceptLoss={accepts_loss}", path(tenant));
        self.post(&route, limits).await
    }

    /// Deletes a tenant with its traces, tokens and limits. Its archives may take longer: see [`Self::tenant_deletion`].
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant, for `default`, unless the loss is accepted, and as every call.
    pub async fn delete_tenant(
        &self,
        tenant: &str,
        accepts_loss: bool,
    ) -> Result<DeletionResponse, ClientError> {
        let route = format!("{}?acceptLoss={accepts_loss}", path(tenant));
        self.call::<(), _>(Method::DELETE, &route, None).await
    }

    /// The progress of a tenant's deletion.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for a tenant that was never deleted, and as every call.
    pub async fn tenant_deletion(&self, tenant: &str) -> Result<DeletionResponse, ClientError> {
        self.get(&format!("{}/deletion", path(tenant))).await
    }

    /// Hides traces of a tenant, and has them removed from all nodes and the store: see [`Self::erasure`].
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant, unless the loss is accepted, while a node is older, and as every call.
    pub async fn erase(
        &self,
        tenant: &str,
        request: &EraseRequest,
    ) -> Result<ErasureResponse, ClientError> {
        let patient = Self {
            timeout: self
                .timeout
                .max(Duration::from_millis(LEAST_ERASE_TIMEOUT_MS)),
            ..self.clone()
        };
        patient
            .post(&format!("{}/erasure", path(tenant)), request)
            .await
    }

    /// Has names replaced in the counts of a tenant. [`Self::erasure`] tells when that is done.
    ///
    /// # Errors
    /// As [`Self::erase`].
    pub async fn erase_names(
        &self,
        tenant: &str,
        request: &EraseNamesRequest,
    ) -> Result<ErasureResponse, ClientError> {
        self.post(&format!("{}/erasure/names", path(tenant)), request)
            .await
    }

    /// The progress of the last erasure.
    ///
    /// # Errors
    /// As every call.
    pub async fn erasure(&self) -> Result<ErasureResponse, ClientError> {
        self.get("/v1/admin/erasure").await
    }

    /// The limits of all tiers and tenants, as a file for [`Self::apply_limits`].
    ///
    /// # Errors
    /// As every call.
    pub async fn limits(&self) -> Result<String, ClientError> {
        let answer: LimitsResponse = self.get("/v1/admin/limits").await?;
        Ok(answer.yaml)
    }

    /// Replaces the limits of the tiers and tenants in a file, and returns the differences; a dry run changes nothing.
    ///
    /// # Errors
    /// [`ClientError::Refused`] naming the tier or tenant at fault, and as every call.
    pub async fn apply_limits(
        &self,
        yaml: String,
        dry_run: bool,
    ) -> Result<AppliedLimits, ClientError> {
        let body = ApplyLimitsRequest { yaml, dry_run };
        self.apply_limits_with(&body, false).await
    }

    /// As [`Self::apply_limits`]. With `accepts_loss`, a lower limit may hide stored traces.
    ///
    /// # Errors
    /// As [`Self::apply_limits`].
    pub async fn apply_limits_with(
        &self,
        request: &ApplyLimitsRequest,
        accepts_loss: bool,
    ) -> Result<AppliedLimits, ClientError> {
        let route = format!("/v1/admin/limits?acceptLoss={accepts_loss}");
        self.post(&route, request).await
    }

    /// The goals for the samplers of programs.
    ///
    /// # Errors
    /// As every call.
    pub async fn sampling(&self) -> Result<SamplingResponse, ClientError> {
        self.get("/v1/admin/sampling").await
    }

    /// Changes which samplers are answered without a token.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for a service that another tenant lists, while a node is older, and as every call.
    pub async fn allow_samplers(&self, request: &AllowSamplersRequest) -> Result<(), ClientError> {
        let path = "/v1/admin/sampling/without-token";
        self.change(path, request).await
    }

    /// Changes what the samplers of a service, or of all services of a tenant, should keep.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for an unknown tenant or a value out of range, and as every call.
    pub async fn set_sampling(&self, request: &SetSamplingRequest) -> Result<(), ClientError> {
        self.change("/v1/admin/sampling", request).await
    }
}
