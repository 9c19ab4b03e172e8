//! The cold tier by HTTP, which a node operates for its own machine, or with an admin token.

use http::Method;

use super::{Client, ClientError};
use crate::dto::{
    ColdAdoptRequest, ColdMoveRequest, ColdOnRequest, ColdResponse, ColdRestoreRequest,
};

const PATH: &str = "/v1/admin/cold";

impl Client {
    /// The state of the cold tier and of the nodes' disks. The node tries the store for it.
    ///
    /// # Errors
    /// As every call. A failing store is no error of the call: the answer names it.
    pub async fn cold_status(&self) -> Result<ColdResponse, ClientError> {
        self.get(PATH).await
    }

    /// Starts archiving, or changes the store or the age at which hours move.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for a store that does not fit or answer, and as every call.
    pub async fn turn_cold_on(&self, request: &ColdOnRequest) -> Result<ColdResponse, ClientError> {
        self.post(PATH, request).await
    }

    /// As [`Self::turn_cold_on`], and gives up the archives that the store lacks.
    ///
    /// # Errors
    /// As [`Self::turn_cold_on`].
    pub async fn turn_cold_on_accepting_loss(
        &self,
        request: &ColdOnRequest,
    ) -> Result<ColdResponse, ClientError> {
        self.post("/v1/admin/cold?acceptLoss=true", request).await
    }

    /// Starts to take the hours and retentions of a store that is ahead. It ends as [`Self::start_cold_move`] does.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for a store that the request does not allow, and as every call.
    pub async fn start_cold_adopt(
        &self,
        request: &ColdAdoptRequest,
    ) -> Result<ColdResponse, ClientError> {
        self.post("/v1/admin/cold/adopt", request).await
    }

    /// Starts to look for lost archives. It ends as [`Self::start_cold_move`] does, and the status then counts them.
    ///
    /// # Errors
    /// [`ClientError::Refused`] while the store fails or the cold tier is busy, and as every call.
    pub async fn start_cold_verify(&self) -> Result<ColdResponse, ClientError> {
        self.post("/v1/admin/cold/verify", &serde_json::Map::new())
            .await
    }

    /// Stops archiving and moving. Archives stay readable.
    ///
    /// # Errors
    /// [`ClientError::Refused`] while a retention needs the cold tier, and as every call.
    pub async fn turn_cold_off(&self) -> Result<ColdResponse, ClientError> {
        self.call::<(), _>(Method::DELETE, PATH, None).await
    }

    /// Starts to move the hours that are older than a period such as `2d`; with `0s`, all hours. The status of the same
    /// node is `busy` until the end, and then has the error, if any.
    ///
    /// # Errors
    /// [`ClientError::Refused`] while the cold tier is off, failing or busy, and as every call.
    pub async fn start_cold_move(&self, older_than: &str) -> Result<ColdResponse, ClientError> {
        let older_than = older_than.to_owned();
        let request = ColdMoveRequest { older_than };
        self.post("/v1/admin/cold/move", &request).await
    }

    /// Starts to copy archives to the disk of every node. It ends as [`Self::start_cold_move`] does.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if no moved archive matches or the cold tier is busy, and as every call.
    pub async fn start_cold_restore(
        &self,
        request: &ColdRestoreRequest,
    ) -> Result<ColdResponse, ClientError> {
        self.post("/v1/admin/cold/restore", request).await
    }
}
