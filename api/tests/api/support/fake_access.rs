//! A port for access with fixed tokens, which decides by the rules of the model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{
    Access, AccessRules, AccessSetting, AccessView, AllowedSamplers, AppliedChange, ArchivesLeft,
    AuditView, Author, Caller, Consent, DeletionView, KeysView, KnownToken, Limit, LimitView,
    LimitsChange, LimitsFile, LossView, NewToken, NewTokenRequest, Origin, OwnLimits, Permit,
    Right, Setting, SignIn, StrangerView, TenantView, Tenants, TokenView,
};

/// The tokens are their own hashes.
#[derive(Default)]
pub struct FakeAccess {
    pub rules: Mutex<AccessRules>,
    /// Requests whose sender was on another machine.
    pub remote: AtomicU64,
    /// The tokens that were asked for, and by whom.
    pub created: Mutex<Vec<(Author, NewTokenRequest)>>,
    pub allowed: Mutex<AllowedSamplers>,
    pub sign_in: Mutex<Option<Arc<SignIn>>>,
}

impl FakeAccess {
    pub fn new(mode: impl Into<AccessSetting>, tokens: Vec<KnownToken>) -> Self {
        let tokens = tokens.into_iter().map(Into::into);
        Self {
            rules: Mutex::new(AccessRules::new(mode, tokens)),
            ..Self::default()
        }
    }
}

impl Access for FakeAccess {
    fn authorize<'a>(&'a self, right: Right, caller: Caller<'a>) -> PortFuture<'a, Permit> {
        Box::pin(async move {
            if !caller.source.is_local {
                self.remote.fetch_add(1, Ordering::Relaxed);
            }
            let rules = self.rules.lock();
            let allowed = self.allowed.lock();
            let decided = match caller
                .service
                .and_then(|service| allowed.tenant_of(service))
            {
                Some(_) => Ok(None),
                None => rules.decide(right, caller.source, caller.token, UnixNanos(1)),
            };
            let token = decided.map_err(|refusal| {
                let class = ErrorClass::Unauthenticated;
                let code = match refusal {
                    spandrel_model::tenancy::Refusal::NoToken => "token_required",
                    _ => "refused",
                };
                PortError::new(class, code, format!("{refusal:?}"))
            })?;
            let token = token.as_ref().map(|known| &known.token);
            Ok(Permit {
                author: Author {
                    token: token.map(|token| token.name.clone()).unwrap_or_default(),
                    address: caller.address.to_string(),
                },
                tenant: token.and_then(|token| token.tenant.clone()),
                user: None,
            })
        })
    }

    fn authorize_tenant(&self, permit: &Permit, named: &str) -> Result<(), PortError> {
        if let Some(user) = &permit.user {
            return user.check_tenant(named);
        }
        if permit.tenant.iter().all(|own| own.as_str() == named) {
            return Ok(());
        }
        let message = format!("`{}` may not name `{named}`", permit.author.token);
        Err(PortError::new(
            ErrorClass::Forbidden,
            "wrong_tenant",
            message,
        ))
    }

    fn log_in(&self, token: &str) -> Result<String, PortError> {
        match token {
            "read-shop" => Ok(token.to_owned()),
            _ => {
                let class = ErrorClass::Unauthenticated;
                Err(PortError::new(
                    class,
                    "unknown_token",
                    "the token is not known",
                ))
            }
        }
    }

    fn log_out<'a>(&'a self, _: &'a str) -> PortFuture<'a, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn sign_in(&self) -> Option<Arc<SignIn>> {
        self.sign_in.lock().clone()
    }

    fn sampling_probability(&self, _: &TenantId, service: &str) -> f64 {
        if service == "cart" { 0.25 } else { 1.0 }
    }

    fn mode(&self) -> AccessSetting {
        self.rules.lock().mode()
    }

    fn access(&self) -> BoxFuture<'_, AccessView> {
        Box::pin(async move {
            AccessView {
                mode: self.mode(),
                strangers: vec![StrangerView {
                    address: "10.0.0.9".to_owned(),
                    agent: "curl".to_owned(),
                    activity: "send spans".to_owned(),
                    tenant: "shop".to_owned(),
                    last_seen: UnixNanos(5),
                    requests: 3,
                }],
                silent: Vec::new(),
            }
        })
    }

    fn tokens(&self) -> BoxFuture<'_, Vec<TokenView>> {
        Box::pin(async move { Vec::new() })
    }

    fn create_token<'a>(
        &'a self,
        author: &'a Author,
        request: NewTokenRequest,
    ) -> PortFuture<'a, NewToken> {
        Box::pin(async move {
            let mut created = self.created.lock();
            created.push((author.clone(), request));
            Ok(NewToken {
                id: "1f".to_owned(),
                secret: "spandrel-read-1".to_owned(),
            })
        })
    }

    fn revoke_token<'a>(&'a self, _: &'a Author, id: &'a str) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let message = format!("there is no token `{id}`");
            Err(PortError::new(ErrorClass::NotFound, "no_token", message))
        })
    }

    fn audit(&self, since: UnixNanos) -> BoxFuture<'_, Vec<AuditView>> {
        Box::pin(async move {
            let change = AuditView {
                at: UnixNanos(since.0.saturating_add(1)),
                by: "ci".to_owned(),
                address: "10.0.0.9".to_owned(),
                setting: "retention".to_owned(),
                before: "7d".to_owned(),
                after: "14d".to_owned(),
            };
            vec![change]
        })
    }
}

impl Tenants for FakeAccess {
    fn delete<'a>(
        &'a self,
        _: &'a Author,
        _: &'a TenantId,
        accepts_loss: bool,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let loss = PortError::new(ErrorClass::Invalid, "loss", "confirm it");
            accepts_loss.then_some(()).ok_or(loss)
        })
    }

    fn erase<'a>(
        &'a self,
        _: &'a Author,
        _: &'a TenantId,
        _: &'a [spandrel_model::ids::TraceId],
    ) -> PortFuture<'a, usize> {
        Box::pin(async move { Ok(0) })
    }

    fn erase_names<'a>(
        &'a self,
        _: &'a Author,
        _: &'a TenantId,
        _: &'a [String],
        _: bool,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn erasure(&self) -> spandrel_model::tenancy::ErasureView {
        spandrel_model::tenancy::ErasureView::default()
    }

    fn deletion<'a>(&'a self, _: &'a TenantId) -> PortFuture<'a, DeletionView> {
        Box::pin(async move {
            Ok(DeletionView {
                free_at: UnixNanos(1_800_000_000 * UnixNanos::PER_SECOND),
                archives: ArchivesLeft::Deleting,
                error: None,
            })
        })
    }

    fn keys<'a>(&'a self, _: &'a TenantId) -> PortFuture<'a, KeysView> {
        Box::pin(async move { Ok(KeysView::default()) })
    }

    fn tenant<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, TenantView> {
        Box::pin(async move {
            let limit = LimitView {
                limit: if tenant.as_str() == "budgeted" {
                    Limit::KeptBytesPerDay
                } else {
                    Limit::SpansPerSecond
                },
                setting: Setting::Of(20_000),
                origin: Origin::Tier("gold".to_owned()),
                now: Some(31.5),
                refused: Some(2),
            };
            Ok(TenantView {
                tenant: tenant.clone(),
                tier: "gold".to_owned(),
                limits: vec![limit],
                losses: vec![LossView {
                    kind: "limit".to_owned(),
                    cause: "spans_per_second".to_owned(),
                    spans: 2,
                    services: vec![("cart".to_owned(), 2)],
                }],
                counted_since: None,
                silent: vec![NodeId(3)],
            })
        })
    }

    fn set_limits<'a>(
        &'a self,
        _: &'a Author,
        _: &'a TenantId,
        set: &'a [(String, String)],
        unset: &'a [String],
        _: Consent,
    ) -> PortFuture<'a, AppliedChange> {
        Box::pin(async move {
            let mut own = OwnLimits::default();
            for (name, value) in set {
                let wrong = |message| PortError::invalid(name, message);
                own.set(name, value).map_err(wrong)?;
            }
            for name in unset {
                let wrong = |message| PortError::invalid(name, message);
                own.unset(name).map_err(wrong)?;
            }
            Ok(AppliedChange::default())
        })
    }

    fn apply_limits<'a>(
        &'a self,
        _: &'a Author,
        file: LimitsFile,
        consent: Consent,
    ) -> PortFuture<'a, AppliedChange> {
        Box::pin(async move {
            let changes = file.tiers.iter().map(|(name, own)| LimitsChange {
                setting: format!("tier {name}"),
                before: String::new(),
                after: own.describe(),
            });
            Ok(AppliedChange {
                differences: changes.collect(),
                warnings: vec![format!("{consent:?}")],
            })
        })
    }

    fn limits(&self) -> BoxFuture<'_, LimitsFile> {
        Box::pin(async move { LimitsFile::parse("tiers: {gold: {weight: 4}}").unwrap() })
    }

    /// Every tenant but `default` has traces.
    fn first_with_traces(&self, tenants: &[TenantId]) -> Option<TenantId> {
        let mut tenants = tenants.iter().cloned();
        tenants.find(|tenant| *tenant != TenantId::default())
    }

    fn probabilities(&self) -> BTreeMap<(TenantId, String), f64> {
        BTreeMap::new()
    }
}
