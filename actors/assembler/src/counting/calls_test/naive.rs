//! The tables of the manual, applied span by span to a trace with distinct ids.

use super::*;

struct Trace<'a>(&'a [Sent]);

impl Trace<'_> {
    fn parent(&self, span: &Sent) -> Option<&Sent> {
        self.0.iter().find(|it| it.id == span.parent)
    }

    fn children(&self, span: &Sent) -> impl Iterator<Item = &Sent> {
        self.0.iter().filter(|it| it.parent == span.id)
    }

    fn is_called(&self, span: &Sent) -> bool {
        self.parent(span)
            .is_some_and(|it| it.service != span.service)
    }

    fn is_inside(&self, span: &Sent) -> bool {
        let sends = |it: &Sent| it.kind == Producer || (it.kind == Client && !it.has(POLL));
        self.parent(span)
            .is_some_and(|it| it.service == span.service && !sends(it))
    }

    /// The span, and those that it is inside.
    fn around<'a>(&'a self, span: &'a Sent) -> Vec<&'a Sent> {
        std::iter::successors(Some(span), |it| {
            self.parent(it).filter(|_| self.is_inside(it))
        })
        .collect()
    }

    fn consumes(&self, span: &Sent) -> bool {
        span.kind == Consumer && (!span.has(POLL) || self.is_called(span))
    }

    /// Whether such a span is inside it, and not inside a further server.
    fn holds(&self, span: &Sent, is_wanted: &dyn Fn(&Sent) -> bool) -> bool {
        let mut inside = self.children(span).filter(|it| self.is_inside(it));
        inside.any(|it| is_wanted(it) || (it.kind != Server && self.holds(it, is_wanted)))
    }

    fn is_request(&self, span: &Sent) -> bool {
        let (outer, handles) = (&self.around(span)[1..], |it: &Sent| {
            it.kind == Server || self.consumes(it)
        });
        if span.kind == Server {
            !outer.iter().any(|it| handles(it))
        } else if self.consumes(span) {
            outer.iter().all(|it| it.kind != Server) && !self.holds(span, &|it| self.consumes(it))
        } else {
            (self.is_called(span)
                || (span.parent == 0
                    && !span.has(POLL)
                    && !(span.kind == Client && span.has(DATABASE))))
                && !self.holds(span, &handles)
        }
    }

    fn has_failed_client(&self, span: &Sent) -> bool {
        match (span.kind, self.parent(span)) {
            (Internal, Some(parent)) if !self.is_called(span) => self.has_failed_client(parent),
            (kind, _) => kind == Client && span.is_error,
        }
    }

    fn is_answered(&self, span: &Sent) -> bool {
        let answers = |it: &Sent| self.is_called(it) || (it.kind == Server && !self.is_inside(it));
        self.children(span)
            .any(|it| answers(it) || (it.kind == Internal && self.is_answered(it)))
    }

    /// The ends of each edge of a span, the span with its duration, whether it has failed, and whether it is only implied.
    fn edges<'a>(&'a self, span: &'a Sent) -> Vec<([&'a str; 2], &'a Sent, bool, bool)> {
        let queue = |it: &Sent| if it.has(QUEUE) { "orders" } else { "(unnamed)" };
        let (around, is_request) = (self.around(span), self.is_request(span));
        let origin = self.parent(around[around.len() - 1]);
        let own = |from, to| ([from, to], span, span.is_error, false);
        let call = |by: &Sent| {
            (
                [by.service, span.service],
                span,
                span.is_error || self.has_failed_client(by),
                false,
            )
        };
        let is_job = span.parent == 0 && !span.has(QUEUE);
        let mut edges = if self.consumes(span) && !is_job {
            let is_named = around.iter().any(|it| it.kind == Consumer && it.has(QUEUE));
            let from = |queue| own(queue, span.service);
            let way = |start, sender| ([start, "orders"], sender, false, true);
            let sender = origin.filter(|it| it.kind == Producer || it.service != span.service);
            match sender.filter(|_| is_request || around.len() == 1) {
                _ if !is_named && around.iter().any(|it| it.kind == Server) => vec![],
                _ if self.holds(span, &|it| self.consumes(it)) => vec![],
                Some(it) if it.kind == Producer && is_named && !it.has(QUEUE) => {
                    vec![way(queue(it), it), from("orders")]
                }
                Some(it) if it.kind == Producer => vec![from(queue(it))],
                Some(it) if is_named => vec![way(it.service, it), from("orders")],
                Some(it) => vec![call(it)],
                None => vec![from(if is_named { "orders" } else { "(unnamed)" })],
            }
        } else {
            match origin {
                _ if !is_request => vec![],
                Some(caller) => vec![call(caller)],
                None if span.kind != Server => vec![],
                None if around.iter().any(|it| it.parent == 0) => vec![own("user", span.service)],
                None => vec![own("unknown", span.service)],
            }
        };
        let mut alike = self
            .children(span)
            .filter(|it| (it.kind, it.service) == (span.kind, span.service));
        let callee = match span.kind {
            Producer if alike.all(|it| queue(it) != queue(span)) => Some(queue(span)),
            Client if span.has(DATABASE) => Some("redis"),
            Client
                if span.has(PEER)
                    && !self.is_answered(span)
                    && alike.all(|it| it.has(DATABASE)) =>
            {
                Some("psp")
            }
            _ => None,
        };
        edges.extend(callee.map(|callee| own(span.service, callee)));
        edges
    }
}

/// The spans, the edges and the requests of a trace.
pub(super) fn naive(spans: &[Sent]) -> (Sums, Sums, Sums) {
    let (trace, [mut all, mut edges, mut implied, mut requests]) =
        (Trace(spans), <[Sums; 4]>::default());
    let of = |span: &Sent, is_error: bool| (1, u64::from(is_error), u128::from(span.id));
    for span in spans {
        add(&mut all, span.service.to_owned(), of(span, span.is_error));
        if trace.is_request(span) {
            add(
                &mut requests,
                format!("{} {}", span.service, span.name),
                of(span, span.is_error),
            );
        }
        for (ends, timed, has_failed, is_implied) in trace.edges(span) {
            add(
                if is_implied { &mut implied } else { &mut edges },
                ends.join(" > "),
                of(timed, has_failed),
            );
        }
    }
    implied.extend(edges);
    (all, implied, requests)
}
