//! Who may use the cluster, and how much of it: tokens and the rights that they give, tiers and limits of tenants. Pure:
//! callers pass the time and the settings.

mod access;
mod allowed_samplers;
mod deleted;
mod erasure;
mod kept_from;
mod limits;
mod limits_file;
mod link_secret;
mod logouts;
mod mode;
mod node_token_bucket;
mod port;
mod recent_rate;
mod samplers;
mod shares;
mod shortening;
mod sign_in;
mod tenants_port;

pub use crate::tenant_limit::{InvalidLimits, Limit, Setting};
pub use access::{
    AccessRules, AccessToken, InvalidName, KnownToken, LOCAL_TOKEN_PREFIX, MalformedToken, Refusal,
    Right, Role, TOKEN_PREFIX,
};
pub use allowed_samplers::{AllowedSamplers, SamplersChange};
pub use deleted::{ArchivesLeft, DeletedTenant, DeletionView};
pub use erasure::{ErasedList, ErasedTraces, Erasure, ErasureReport, ErasureStep, ErasureView};
pub use kept_from::KeptFrom;
pub use limits::{DEFAULT_TIER, EffectiveLimits, Origin, OwnLimits, TenantLimits, Tier};
pub use limits_file::LimitsFile;
pub use link_secret::{JoinToken, LinkSecret};
pub use logouts::Logouts;
pub use mode::{AccessMode, AccessSetting, Source};
pub use node_token_bucket::NodeTokenBucket;
pub use port::{
    Access, AccessView, AuditView, Author, Caller, NewToken, NewTokenRequest, Permit, StrangerView,
    TokenView,
};
pub use recent_rate::RecentRate;
pub use samplers::{SamplingGoal, SamplingGoals, ServiceGoals, goal_of, steer};
pub use shares::{ClusterTokenBucket, Demand, RateLimit, Share};
pub use shortening::Shortening;
pub use sign_in::{PROXY_SECRET_HEADER, SignIn, User};
pub use tenants_port::{
    AppliedChange, Consent, KeyState, KeysView, LimitView, LossView, SamplingView, TenantView,
    Tenants,
};

pub use crate::settings::Difference as LimitsChange;
