//! Routes peer calls to the handler of their service.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use spandrel_link::{Caller, IncomingCall, PeerHandler, PeerService};

/// The handlers by service. The links open before the handlers exist: until a handler is set, its calls are refused as
/// "not ready", and the caller tries again.
#[derive(Default)]
pub struct PeerRouter(RwLock<BTreeMap<PeerService, Arc<dyn PeerHandler>>>);

impl PeerRouter {
    /// Sets the handler of a service.
    pub fn set(&self, service: PeerService, handler: Arc<dyn PeerHandler>) {
        self.0.write().insert(service, handler);
    }

    /// Removes all handlers. They may hold the links, which hold this router.
    pub(crate) fn close(&self) {
        self.0.write().clear();
    }
}

impl PeerHandler for PeerRouter {
    fn deliver(&self, call: IncomingCall) {
        if matches!(call.from, Caller::Joining(_)) && call.service != PeerService::Membership {
            let refusal = "a node that is not a member may only ask to join";
            let _ = call.reply.send(Err(refusal.to_owned()));
            return;
        }
        match self.0.read().get(&call.service) {
            Some(handler) => handler.deliver(call),
            None => {
                let refusal = format!("not ready: it does not serve {:?} yet", call.service);
                let _ = call.reply.send(Err(refusal));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use spandrel_model::ids::NodeId;
    use tokio::sync::oneshot;

    use super::*;
    use spandrel_link::LinkClass;

    struct Echo;

    impl PeerHandler for Echo {
        fn deliver(&self, call: IncomingCall) {
            let _ = call.reply.send(Ok(call.request));
        }
    }

    async fn ask(router: &PeerRouter, from: Caller, service: PeerService) -> Result<Bytes, String> {
        let (reply, answer) = oneshot::channel();
        router.deliver(IncomingCall {
            from,
            service,
            class: LinkClass::Control,
            request: Bytes::from_static(b"x"),
            reply,
        });
        answer.await.unwrap()
    }

    #[tokio::test]
    async fn calls_are_refused_until_their_service_has_a_handler() {
        let router = PeerRouter::default();
        let member = Caller::Node(NodeId(2));
        let refused = ask(&router, member, PeerService::Query).await.unwrap_err();
        assert!(refused.contains("not ready"), "{refused}");
        router.set(PeerService::Query, Arc::new(Echo));
        assert!(ask(&router, member, PeerService::Query).await.is_ok());
        assert!(ask(&router, member, PeerService::Raft).await.is_err());
        // a joining node may use one service only
        let joining = Caller::Joining(spandrel_link::Credential::JoinSecret);
        let stranger = ask(&router, joining, PeerService::Query).await;
        assert!(stranger.unwrap_err().contains("join"));
        router.set(PeerService::Membership, Arc::new(Echo));
        assert!(ask(&router, joining, PeerService::Membership).await.is_ok());
        router.close();
        assert!(ask(&router, member, PeerService::Query).await.is_err());
    }
}
