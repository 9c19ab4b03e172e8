//! Decides about requests by the replicated tokens, and manages these.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use metrics::counter;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::settings::{ClusterSetting, Kind, Stored, StoredSettings, Update};
use spandrel_model::tenancy::{
    Access, AccessRules, AccessSetting, AccessToken, AccessView, AllowedSamplers, AuditView,
    Author, Caller, JoinToken, KnownToken, LOCAL_TOKEN_PREFIX, Logouts, NewToken, NewTokenRequest,
    Permit, Refusal, Right, Role, SignIn, Source, StrangerView, TokenView,
};
use spandrel_raft::ClusterState;
use spandrel_raft::state::Tenancy;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Derived, Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::Callers;
use super::peers::Peers;
use super::refusal::{refuse, wrong_tenant};
use super::session::{Session, is_session};
use super::token::{digest, is_token, new_token};
use crate::limits::{MAX_ACCESS_TOKENS, MAX_TOKEN_NAME_CHARS};
use crate::membership::{Changes, Contact};

/// The port for access of a node.
pub(crate) struct AccessPort {
    changes: Changes,
    peers: Peers,
    shared: Arc<Shared>,
    contact: Contact,
    callers: Arc<Callers>,
    /// The hash of a token that is valid on this node only.
    local_token: String,
    rules: Derived<AccessRules>,
    samplers: Derived<AllowedSamplers>,
    sign_in: Derived<Option<Arc<SignIn>>>,
}

impl AccessPort {
    pub(crate) fn new(
        changes: Changes,
        shared: Arc<Shared>,
        contact: Contact,
        callers: Arc<Callers>,
        local_token: &str,
    ) -> Self {
        let member = changes.member.clone();
        Self {
            changes,
            peers: Peers { member },
            shared,
            contact,
            callers,
            local_token: digest(local_token),
            rules: Derived::default(),
            samplers: Derived::default(),
            sign_in: Derived::default(),
        }
    }

    fn tenancy(&self) -> Arc<Tenancy> {
        Arc::clone(&self.changes.member.settings.state().tenancy)
    }

    fn rules(&self) -> Arc<AccessRules> {
        let state = self.changes.member.settings.state();
        self.rules.get(&state, compile)
    }

    /// The callers of all nodes, and the nodes that did not answer.
    async fn callers(&self) -> (Vec<wire::Callers>, Vec<NodeId>) {
        let request = Request::Callers(wire::CallersRequest {});
        let (answers, silent) = self.peers.ask_all(&request).await;
        let own = self.callers.describe(self.changes.env.now());
        let others = answers.into_iter().filter_map(|answer| match answer {
            Answer::Callers(callers) => Some(callers),
            _ => None,
        });
        (others.chain([own]).collect(), silent)
    }

    /// The permit of a sampler without a token, if its service is listed and it names no other tenant.
    fn permit_sampler(&self, right: Right, caller: &Caller<'_>) -> Option<Permit> {
        let means_token = caller.token.is_some_and(is_token) || caller.malformed.is_some();
        let service = caller
            .service
            .filter(|_| right == Right::Sample && !means_token)?;
        let state = self.changes.member.settings.state();
        let list = self.samplers.get(&state, |state| {
            AllowedSamplers::in_force(state).unwrap_or_default()
        });
        let tenant = list.tenant_of(service)?;
        let is_meant = caller.tenant.is_none_or(|named| named == tenant.as_str());
        is_meant.then(|| Permit {
            tenant: Some(tenant.clone()),
            ..permit(caller, None)
        })
    }

    /// Decides about a request by the settings that this node knows. `hash` is that of its token.
    fn decide(
        &self,
        right: Right,
        caller: &Caller<'_>,
        hash: Option<&str>,
        now: UnixNanos,
    ) -> Result<Option<Arc<KnownToken>>, Refusal> {
        let token = caller.token.unwrap_or_default();
        if is_session(token) {
            return self.decide_session(right, caller.source, token, now);
        }
        let rules = self.rules();
        // Commands send the local token unasked. One that outlives its node goes on where no token is needed.
        let hash = hash.filter(|_| !token.starts_with(LOCAL_TOKEN_PREFIX));
        let decided = rules.decide(right, caller.source, hash, now);
        match caller.malformed {
            Some(mistake) if decided.is_err() || rules.tokens().next().is_some() => {
                Err(Refusal::Malformed(mistake))
            }
            _ => decided,
        }
    }

    /// Decides about a request of a browser. For reading, a session that has ended counts as none where none is needed.
    fn decide_session(
        &self,
        right: Right,
        source: Source,
        session: &str,
        now: UnixNanos,
    ) -> Result<Option<Arc<KnownToken>>, Refusal> {
        let rules = self.rules();
        let session = Session::read(session, &self.changes.member.settings.state(), now);
        let decided = session.map(|session| rules.decide_session(right, session.token_id, now));
        match decided {
            Some(Ok(known)) => Ok(Some(known)),
            Some(Err(refusal @ Refusal::Role(_))) => Err(refusal),
            _ if matches!(right, Right::Read | Right::Observe) => rules
                .decide(right, source, None, now)
                .map_err(|_| Refusal::ExpiredToken),
            _ => Err(Refusal::ExpiredToken),
        }
    }
}

/// Tokens that a later version wrote in another form are left out.
pub(super) fn compile(state: &ClusterState) -> AccessRules {
    let tokens = AccessToken::all(state).into_iter();
    let tokens = tokens.map(|(id, token)| Arc::new(KnownToken { id, token }));
    AccessRules::new(AccessSetting::in_force(state).unwrap_or_default(), tokens)
}

impl Access for AccessPort {
    fn authorize<'a>(&'a self, right: Right, caller: Caller<'a>) -> PortFuture<'a, Permit> {
        Box::pin(async move {
            if right == Right::Public {
                return Ok(permit(&caller, None));
            }
            if let Some(permit) = self.permit_sampler(right, &caller) {
                counter!("spandrel_requests_without_token_total").increment(1);
                return Ok(permit);
            }
            let now = self.changes.env.now();
            // Other text may be the password for a proxy.
            let own = caller.token.filter(|token| is_token(token));
            let hash = own.map(digest);
            let hash = hash.as_deref();
            if hash == Some(&self.local_token) {
                let mut permit = permit(&caller, None);
                permit.author.token = "local.token".to_owned();
                return Ok(permit);
            }
            let decide = || self.decide(right, &caller, hash, now);
            let mut decided = decide();
            if decided == Err(Refusal::UnknownToken) {
                // This node may not have heard of a new token yet.
                let is_fresh = self.contact.is_fresh().await;
                decided = decide();
                if decided == Err(Refusal::UnknownToken) && !is_fresh {
                    let message =
                        "the token is not known here, and this node cannot reach the cluster";
                    return Err(PortError::unavailable(
                        "settings",
                        message,
                        PRESSURE_RETRY_MS,
                    ));
                }
            }
            let token = decided.map_err(|refusal| {
                if !matches!(refusal, Refusal::Role(_)) {
                    self.callers.note_stranger(right, &caller, now);
                }
                match refusal {
                    Refusal::NoToken if caller.token.is_some() => {
                        refuse(&Refusal::UnknownToken, right)
                    }
                    refusal => refuse(&refusal, right),
                }
            })?;
            let Some(token) = token else {
                counter!("spandrel_requests_without_token_total").increment(1);
                self.callers.note_stranger(right, &caller, now);
                return Ok(permit(&caller, None));
            };
            self.callers.note_token(&token.id, now);
            let permit = permit(&caller, Some(&token.token));
            if let Some(named) = caller.tenant {
                self.authorize_tenant(&permit, named)?;
            }
            Ok(permit)
        })
    }

    fn authorize_tenant(&self, permit: &Permit, named: &str) -> Result<(), PortError> {
        if let Some(user) = &permit.user {
            return user.check_tenant(named);
        }
        match &permit.tenant {
            Some(own) if own.as_str() != named => {
                Err(wrong_tenant(&permit.author.token, own, named))
            }
            _ => Ok(()),
        }
    }

    fn log_in(&self, token: &str) -> Result<String, PortError> {
        let (now, hash) = (self.changes.env.now(), digest(token));
        let rules = self.rules();
        let known = rules.decide(Right::Read, Source::default(), Some(&hash), now);
        let known = known.map_err(|refusal| refuse(&refusal, Right::Read))?;
        let known = known.ok_or_else(|| refuse(&Refusal::UnknownToken, Right::Read))?;
        Ok(Session::new(&known.id, now).signed(&self.changes.member.settings.state()))
    }

    fn log_out<'a>(&'a self, session: &'a str) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let (state, now) = (self.changes.member.settings.state(), self.changes.env.now());
            let session = Session::read(session, &state, now);
            let Some(session) =
                session.filter(|session| state.stored(Kind::TOKEN, session.token_id).is_some())
            else {
                return Ok(());
            };
            let mut logouts = Logouts::named(&*state, session.token_id).unwrap_or_default();
            logouts.add(session.expires, now);
            let update = Update::named(&*state, session.token_id, Some(&logouts))?;
            self.changes.store_unrecorded(&[update]).await
        })
    }

    fn sign_in(&self) -> Option<Arc<SignIn>> {
        let state = self.changes.member.settings.state();
        let setting = self.sign_in.get(&state, |state| {
            SignIn::in_force(state).map(|setting| Arc::new(setting.within(state)))
        });
        Option::clone(&setting)
    }

    fn sampling_probability(&self, tenant: &TenantId, service: &str) -> f64 {
        let state = self.changes.member.settings.state();
        self.shared.samplers.probability(&state, tenant, service)
    }

    fn mode(&self) -> AccessSetting {
        self.rules().mode()
    }

    fn access(&self) -> BoxFuture<'_, AccessView> {
        Box::pin(async move {
            let (callers, silent) = self.callers().await;
            // The same sender may have asked several nodes.
            let mut requests: BTreeMap<_, (u64, u64)> = BTreeMap::new();
            for one in callers.into_iter().flat_map(|callers| callers.strangers) {
                let key = (one.address, one.agent, one.activity, one.tenant);
                let (last_seen, sum) = requests.entry(key).or_default();
                *last_seen = (*last_seen).max(one.last_seen);
                *sum += one.requests;
            }
            let strangers = requests.into_iter();
            let strangers = strangers.map(|(key, (last_seen, requests))| StrangerView {
                address: key.0,
                agent: key.1,
                activity: key.2,
                tenant: key.3,
                last_seen: UnixNanos(last_seen),
                requests,
            });
            let mut strangers: Vec<StrangerView> = strangers.collect();
            strangers.sort_by_key(|stranger| Reverse(stranger.last_seen));
            AccessView {
                mode: self.mode(),
                strangers,
                silent,
            }
        })
    }

    fn tokens(&self) -> BoxFuture<'_, Vec<TokenView>> {
        Box::pin(async move {
            let mut last_used: HashMap<String, u64> = HashMap::new();
            for used in self.callers().await.0.into_iter().flat_map(|c| c.tokens) {
                let last = last_used.entry(used.id).or_default();
                *last = (*last).max(used.last_used);
            }
            let rules = self.rules();
            let by_name = rules.tokens().map(|known| {
                let token = &known.token;
                let view = TokenView {
                    id: known.id.clone(),
                    name: token.name.clone(),
                    role: Some(token.role),
                    tenant: token.tenant.clone(),
                    created: token.created,
                    expires: token.expires,
                    last_used: last_used.get(&known.id).copied().map(UnixNanos),
                };
                ((token.name.clone(), known.id.clone()), view)
            });
            let by_name: BTreeMap<_, _> = by_name.collect();
            let for_joins = JoinToken::all(&*self.changes.member.settings.state());
            let for_joins = for_joins.into_iter().map(|(id, token)| TokenView {
                id,
                name: "join".to_owned(),
                role: None,
                tenant: None,
                created: token.created,
                expires: Some(token.expires),
                last_used: None,
            });
            by_name.into_values().chain(for_joins).collect()
        })
    }

    fn create_token<'a>(
        &'a self,
        author: &'a Author,
        request: NewTokenRequest,
    ) -> PortFuture<'a, NewToken> {
        Box::pin(async move {
            let name = request.name.trim();
            if name.is_empty() || name.chars().count() > MAX_TOKEN_NAME_CHARS {
                let message = format!("the name must have 1 to {MAX_TOKEN_NAME_CHARS} characters");
                return Err(PortError::invalid("name", message));
            }
            if request.lifetime == Some(Duration::ZERO) {
                let message = "the token would have expired already: give a period above zero, or none for a token that never expires";
                return Err(PortError::invalid("expiresIn", message));
            }
            if request.role == Role::Admin && request.tenant.is_some() {
                let message = "an admin token is for all tenants: leave the tenant out";
                return Err(PortError::invalid("tenant", message));
            }
            let state = self.changes.member.settings.state();
            if let Some(tenant) = &request.tenant {
                let known = state.check_tenant(tenant);
                known.map_err(|unknown| PortError::invalid("tenant", unknown.message))?;
            }
            if self.rules().tokens().count() >= MAX_ACCESS_TOKENS {
                let message = format!("there are {MAX_ACCESS_TOKENS} tokens already: revoke some");
                return Err(PortError::new(
                    ErrorClass::Invalid,
                    "too_many_tokens",
                    message,
                ));
            }
            let env = &self.changes.env;
            let secret = new_token(request.role, (env.secret)());
            let id = const_hex::encode(&env.random_number().to_le_bytes()[..5]);
            let created = env.now();
            let nanos = |lifetime: Duration| u64::try_from(lifetime.as_nanos()).unwrap_or(u64::MAX);
            let token = AccessToken {
                name: name.to_owned(),
                role: request.role,
                tenant: request.tenant,
                sha256: digest(&secret),
                created,
                expires: request
                    .lifetime
                    .map(|lifetime| created.plus(nanos(lifetime))),
            };
            let mut update = Update::named(&*state, &id, Some(&token))?;
            update.difference.setting = format!("token {name} ({id})");
            // An id that is taken must not replace the other token.
            update.replaced = Stored::default();
            self.changes.store(author, update).await?;
            Ok(NewToken { id, secret })
        })
    }

    fn revoke_token<'a>(&'a self, author: &'a Author, id: &'a str) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let state = self.changes.member.settings.state();
            if JoinToken::named(&*state, id).is_some() {
                let update = Update::named::<JoinToken>(&*state, id, None)?;
                return self.changes.store(author, update).await;
            }
            if state.stored(Kind::TOKEN, id).is_none() {
                let message =
                    format!("there is no token `{id}`: `spandrel token list` shows the ids");
                return Err(PortError::new(ErrorClass::NotFound, "no_token", message));
            }
            let token = AccessToken::named(&*state, id);
            let name = token.as_ref().map_or("", |token| token.name.as_str());
            let mut update = Update::named::<AccessToken>(&*state, id, None)?;
            update.difference.setting = format!("token {name} ({id})");
            // The text of a token that cannot be read has its hash, which stays out of the record.
            update.difference.before = token
                .as_ref()
                .map(AccessToken::describe)
                .unwrap_or_default();
            let difference = update.difference.clone();
            let updates = [update, Update::named::<Logouts>(&*state, id, None)?];
            self.changes
                .store_all(author, &updates, &difference)
                .await?;
            self.callers.forget_token(id);
            Ok(())
        })
    }

    fn audit(&self, since: UnixNanos) -> BoxFuture<'_, Vec<AuditView>> {
        Box::pin(async move {
            let tenancy = self.tenancy();
            let notes = tenancy.audit.iter().rev().filter(|note| note.at >= since);
            let views = notes.map(|note| AuditView {
                at: note.at,
                by: note.by.clone(),
                address: note.address.clone(),
                setting: note.setting.clone(),
                before: note.before.clone(),
                after: note.after.clone(),
            });
            views.collect()
        })
    }
}

fn permit(caller: &Caller<'_>, token: Option<&AccessToken>) -> Permit {
    Permit {
        author: Author {
            token: token.map(|token| token.name.clone()).unwrap_or_default(),
            address: caller.address.to_canonical().to_string(),
        },
        tenant: token.and_then(|token| token.tenant.clone()),
        user: None,
    }
}
