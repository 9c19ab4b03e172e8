//! Tokens, access, and the record of changes, over several nodes.

mod joins;

use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::tenancy::{
    AccessMode, AccessSetting, Author, Caller, MalformedToken, NewTokenRequest, Permit, Right,
    Role, SamplersChange,
};

use crate::support::members::{Cluster, stop_all};
use crate::support::pass;

const LOCAL_TOKEN: &str = "spandrel-admin-local";

fn caller(token: Option<&str>) -> Caller<'_> {
    Caller {
        address: [10, 0, 0, 9].into(),
        source: Default::default(),
        token,
        malformed: None,
        tenant: None,
        service: None,
        agent: "curl",
    }
}

async fn send(node: &Node, token: Option<&str>) -> Result<Permit, PortError> {
    let access = node.access(LOCAL_TOKEN);
    access.authorize(Right::Ingest, caller(token)).await
}

fn request(lifetime: Option<Duration>) -> NewTokenRequest {
    NewTokenRequest {
        name: "collectors".to_owned(),
        role: Role::Ingest,
        tenant: Some("default".parse().unwrap()),
        lifetime,
    }
}

fn author() -> Author {
    Author {
        token: "ci".to_owned(),
        address: "10.0.0.1".to_owned(),
    }
}

async fn set_access(node: &Node, mode: AccessMode) {
    let mode = AccessSetting::from(mode);
    node.admin().set(&author(), &mode).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_token_is_valid_on_all_nodes_until_it_is_revoked() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let access = first.access(LOCAL_TOKEN);
    assert!(send(&third, None).await.is_ok());
    set_access(&first, AccessMode::Remote).await;
    pass(1).await;
    let refused = send(&third, None).await.unwrap_err();
    assert_eq!(refused.code, "token_required");

    // Valid on the other nodes at once, although these may not have heard of it.
    let token = access.create_token(&author(), request(None)).await.unwrap();
    for node in [&second, &third] {
        let permit = send(node, Some(&token.secret)).await.unwrap();
        assert_eq!(permit.tenant, Some("default".parse().unwrap()));
    }
    // A password for a proxy counts as none, a token that ends in the wrong way does not.
    set_access(&first, AccessMode::Open).await;
    pass(1).await;
    assert!(send(&second, Some("secret")).await.is_ok());
    let refused = send(&second, Some("spandrel-ingest-1")).await.unwrap_err();
    assert_eq!(refused.code, "unknown_token");
    set_access(&first, AccessMode::Remote).await;
    pass(1).await;
    let refused = send(&second, Some("secret")).await.unwrap_err();
    assert_eq!(refused.code, "unknown_token");
    let wrong = Caller {
        tenant: Some("shop"),
        ..caller(Some(&token.secret))
    };
    let refused = access.authorize(Right::Ingest, wrong).await.unwrap_err();
    assert_eq!(refused.code, "wrong_tenant");
    let told = "the token `collectors` belongs to tenant `default`, not `shop`";
    assert_eq!(refused.message, told);
    let tokens = access.tokens().await;
    assert_eq!((tokens.len(), &*tokens[0].name), (1, "collectors"));
    assert!(tokens[0].last_used.is_some());
    let view = access.access().await;
    assert_eq!((view.strangers.len(), view.silent.len()), (1, 0));

    let unknown = access.revoke_token(&author(), "1f").await.unwrap_err();
    assert_eq!(unknown.class, ErrorClass::NotFound);
    access.revoke_token(&author(), &token.id).await.unwrap();
    pass(1).await;
    let refused = send(&second, Some(&token.secret)).await.unwrap_err();
    assert_eq!(refused.code, "unknown_token");

    let audit = third.access(LOCAL_TOKEN).audit(UnixNanos(0)).await;
    let changes = audit.iter().map(|change| (&*change.before, &*change.after));
    let expected = [
        ("ingest, tenant default", ""),
        ("open", "remote"),
        ("remote", "open"),
        ("", "ingest, tenant default"),
        ("open-ingest", "remote"),
        ("", "joined"),
        ("", "joined"),
    ];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
    assert!(audit[..5].iter().all(|change| change.by == "ci"));
    stop_all([first, second, third]).await;
}

/// A copy of the cookie stayed valid for 12 hours.
#[tokio::test(start_paused = true)]
async fn a_logout_ends_its_session_on_all_nodes_and_no_other_session() {
    let cluster = Cluster::new();
    let (first, second) = (cluster.found().await, cluster.join(2).await);
    let access = first.access(LOCAL_TOKEN);
    let reader = NewTokenRequest {
        role: Role::Read,
        ..request(None)
    };
    let token = access.create_token(&author(), reader).await.unwrap();
    let ended = access.log_in(&token.secret).unwrap();
    pass(1).await;
    let other = access.log_in(&token.secret).unwrap();
    let reads = async |session: &str| {
        let access = second.access(LOCAL_TOKEN);
        access
            .authorize(Right::Read, caller(Some(session)))
            .await
            .is_ok()
    };
    assert!(reads(&ended).await);
    access.log_out(&ended).await.unwrap();
    access.log_out("no session").await.unwrap();
    pass(1).await;
    assert!(!reads(&ended).await && reads(&other).await);
    stop_all([first, second]).await;
}

/// Availability comes first: a node without contact goes on with the tokens that it knows, and says of others that it
/// cannot know them.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_accepts_the_tokens_that_it_knows() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let access = first.access(LOCAL_TOKEN);
    set_access(&first, AccessMode::Always).await;
    let token = access.create_token(&author(), request(None)).await.unwrap();
    let day = Duration::from_secs(86_400);
    let short = request(Some(day));
    let short = access.create_token(&author(), short).await.unwrap();
    pass(1).await;
    stop_all([second, third]).await;
    pass(2).await;

    assert!(send(&first, Some(&token.secret)).await.is_ok());
    assert!(send(&first, Some(&short.secret)).await.is_ok());
    let unknown = send(&first, Some("spandrel-ingest-1")).await.unwrap_err();
    assert_eq!(unknown.class, ErrorClass::Unavailable);
    let refused = access.create_token(&author(), request(None)).await;
    assert_eq!(refused.unwrap_err().class, ErrorClass::Unavailable);
    // The owner of the node's files is never locked out.
    let owner = access.authorize(Right::Administer, caller(Some(LOCAL_TOKEN)));
    assert_eq!(owner.await.unwrap().author.token, "local.token");
    assert_eq!(access.access().await.silent, [NodeId(2), NodeId(3)]);
    first.stop().await;
}

/// A token in quotes counted as none, and the spans of its team became those of `default`.
#[tokio::test(start_paused = true)]
async fn a_malformed_token_is_refused_once_the_cluster_has_tokens() {
    let cluster = Cluster::new();
    let node = cluster.found().await;
    let access = node.access(LOCAL_TOKEN);
    let quoted = Caller {
        malformed: Some(MalformedToken::Quoted),
        ..caller(Some("'spandrel-ingest-1'"))
    };
    assert!(access.authorize(Right::Ingest, quoted).await.is_ok());
    access.create_token(&author(), request(None)).await.unwrap();
    for right in [Right::Ingest, Right::Sample, Right::Read, Right::Administer] {
        let refused = access.authorize(right, quoted).await.unwrap_err();
        assert_eq!(refused.class, ErrorClass::Unauthenticated);
        assert!(refused.message.contains("in quotes"), "{refused}");
    }
    assert!(send(&node, Some("spandrel-session-1f-0-00")).await.is_err());
    assert!(send(&node, Some("for a proxy")).await.is_ok());

    // A command that outlives its node still sends the local token of the last start.
    let earlier = Some("spandrel-local-1f");
    assert_eq!(send(&node, earlier).await.unwrap().author.token, "");
    set_access(&node, AccessMode::Always).await;
    assert_eq!(
        send(&node, earlier).await.unwrap_err().code,
        "unknown_token"
    );
    node.stop().await;
}

/// Java's sampler can send no token: it was refused, and kept 0.1 % of its traces.
#[tokio::test(start_paused = true)]
async fn listed_samplers_need_no_token() {
    let cluster = Cluster::new();
    let (first, second) = (cluster.found().await, cluster.join(2).await);
    let (access, admin) = (first.access(LOCAL_TOKEN), first.admin());
    set_access(&first, AccessMode::Always).await;
    let shop: TenantId = "shop".parse().unwrap();
    let change = SamplersChange {
        tenant: shop.clone(),
        allow: vec!["cart".to_owned()],
        disallow: Vec::new(),
    };
    let allow = async || {
        let update = change.update(&*admin.settings())?;
        admin.store(&author(), update).await
    };
    assert_eq!(allow().await.unwrap_err().code, "unknown_tenant");
    admin.create_tenant(&author(), shop.clone()).await.unwrap();
    let cart = Caller {
        service: Some("cart"),
        ..caller(None)
    };
    assert!(access.authorize(Right::Sample, cart).await.is_err());

    allow().await.unwrap();
    pass(1).await;
    let access = second.access(LOCAL_TOKEN);
    let permit = access.authorize(Right::Sample, cart).await.unwrap();
    assert_eq!(permit.tenant, Some(shop));
    assert!(access.authorize(Right::Ingest, cart).await.is_err());
    for other in [
        Caller {
            service: Some("tax"),
            ..cart
        },
        Caller {
            tenant: Some("default"),
            ..cart
        },
        Caller {
            token: Some("spandrel-sampling-1"),
            ..cart
        },
        Caller {
            malformed: Some(MalformedToken::Unexpanded),
            ..cart
        },
    ] {
        let refused = access.authorize(Right::Sample, other).await;
        assert!(refused.is_err(), "{other:?}");
    }
    stop_all([first, second]).await;
}
