use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::limits::MAX_CREDIT_QUEUE;

fn need(tenant: &str, purpose: Purpose, bytes: u64, held: u64) -> Need {
    Need {
        tenant: tenant.parse().unwrap(),
        purpose,
        bytes,
        held,
    }
}

/// A pool, and the requests that got credit of its queue, in that order.
struct Queued {
    pool: Arc<CreditPool>,
    sender: Sender<(&'static str, Credit)>,
    granted: Receiver<(&'static str, Credit)>,
}

impl Queued {
    fn new(capacity: u64) -> Self {
        let (sender, granted) = channel();
        Self {
            pool: CreditPool::new(capacity),
            sender,
            granted,
        }
    }

    fn enter(&self, name: &'static str, need: Need) -> Option<Place> {
        let sender = self.sender.clone();
        let grant = move |credit| drop(sender.send((name, credit)));
        self.pool.queue(need, grant)
    }

    /// Queues a request with this name. The tenant is its first letter.
    fn admit(&self, name: &'static str, bytes: u64) -> Place {
        let place = self.enter(name, need(&name[..1], Purpose::Admit, bytes, 0));
        place.unwrap()
    }

    /// The names of the requests that got credit since the last call. They return it only afterwards.
    fn served(&self) -> Vec<&'static str> {
        let served: Vec<_> = self.granted.try_iter().collect();
        served.iter().map(|(name, _)| *name).collect()
    }
}

#[test]
fn credit_is_bounded_and_comes_back() {
    let pool = CreditPool::new(100);
    let mut first = pool.try_take(60).unwrap();
    assert!(pool.try_take(41).is_none());
    assert!(first.try_grow(40));
    assert!(!first.try_grow(1));
    first.shrink_to(10);
    assert_eq!(pool.used(), 10);
    let second = first.split(4);
    first.join(second.pool.try_take(5).unwrap());
    assert_eq!((first.bytes(), second.bytes(), pool.used()), (11, 4, 15));
    drop((first, second));
    assert_eq!((pool.used(), pool.peak()), (0, 100));
}

const PART: Part = Part {
    anytime_bytes: 50,
    most_bytes: 400,
    room_until_bytes: 700,
};

#[test]
fn a_part_takes_much_of_an_empty_pool_and_little_of_a_full_one() {
    let whole = CreditPool::new(1_000);
    let part = whole.part(PART);
    let mut credit = part.try_take(400).unwrap();
    assert!(!credit.try_grow(1));
    credit.shrink_to(10);
    assert_eq!((part.used(), whole.used()), (10, 10));
    let mut others = whole.try_take(690).unwrap();
    assert!(credit.try_grow(40));
    assert!(!credit.try_grow(1));
    credit.shrink_to(10);
    assert!(others.try_grow(295));
    assert!(!credit.try_grow(6));
    assert_eq!((part.used(), whole.used()), (10, 995));
    drop((credit, others));
    assert_eq!((part.used(), whole.used()), (0, 0));
}

#[test]
fn the_requests_of_a_part_wait_only_for_each_other() {
    let whole = CreditPool::new(1_000);
    let mut others = whole.try_take(900).unwrap();
    let queued = Queued {
        pool: whole.part(PART),
        ..Queued::new(0)
    };
    let first = queued.pool.try_take(40).unwrap();
    let _second = queued.admit("a2", 40);
    assert_eq!((queued.pool.waiting(), whole.waiting()), (1, 0));
    drop(first);
    assert_eq!(queued.served(), ["a2"]);

    // A request that cannot expand does not wait for its own credit.
    let held = queued.pool.try_take(40).unwrap();
    let _place = queued.enter("large", need("a", Purpose::Expand, 40, held.bytes()));
    assert_eq!((queued.pool.waiting(), queued.served()), (0, vec![]));
    drop(held);

    assert!(others.try_grow(100));
    let _third = queued.admit("a3", 40);
    assert_eq!((queued.pool.waiting(), queued.served()), (0, vec![]));
}

#[test]
fn tenants_are_served_in_turn_and_their_requests_in_order() {
    let queued = Queued::new(1_000);
    let mut all = queued.pool.try_take(1_000).unwrap();
    let names = ["a1", "a2", "a3", "b1", "a4", "c1", "b2"];
    let _places = names.map(|name| queued.admit(name, 100));
    assert_eq!(queued.pool.waiting(), 7);
    // Requests that are to be admitted leave 71 of the 1,000 bytes.
    all.shrink_to(529);
    assert_eq!(queued.served(), ["a1", "b1", "c1", "a2"]);
    drop(all);
    assert_eq!(queued.served(), ["b2", "a3", "a4"]);
    assert_eq!((queued.pool.waiting(), queued.pool.used()), (0, 0));
}

#[test]
fn nobody_passes_the_queue_except_requests_that_hold_credit() {
    let queued = Queued::new(1_000);
    let mut all = queued.pool.try_take(1_000).unwrap();
    let place = queued.admit("a1", 100);
    all.shrink_to(880);
    let pool = &queued.pool;
    assert!(
        pool.try_take_for(&need("b", Purpose::Admit, 1, 0))
            .is_none()
    );
    for purpose in [Purpose::Expand, Purpose::Store] {
        assert!(pool.try_take_for(&need("b", purpose, 1, 1)).is_some());
    }
    drop(place);
    assert!(
        pool.try_take_for(&need("b", Purpose::Admit, 1, 0))
            .is_some()
    );
}

#[test]
fn a_cancelled_request_leaves_the_queue() {
    let queued = Queued::new(1_000);
    let mut all = queued.pool.try_take(1_000).unwrap();
    let first = queued.admit("a1", 100);
    let _others = [queued.admit("a2", 20), queued.admit("b1", 20)];
    all.shrink_to(880);
    assert!(queued.served().is_empty());
    // when the first one leaves, then there is enough for the others
    drop(first);
    assert_eq!(queued.served(), ["a2", "b1"]);
}

#[test]
fn one_tenant_cannot_fill_the_queue() {
    let queued = Queued::new(1_000);
    let _all = queued.pool.try_take(1_000).unwrap();
    let flood = |tenant| {
        let places = std::iter::from_fn(|| queued.enter("", need(tenant, Purpose::Admit, 1, 0)));
        places.take(2 * MAX_CREDIT_QUEUE).collect::<Vec<_>>()
    };
    let floods = ["a", "b", "c"].map(flood);
    assert_eq!(floods.each_ref().map(Vec::len), [512, 256, 128]);
    assert!(queued.enter("", need("d", Purpose::Admit, 1, 0)).is_some());
}

#[test]
fn a_request_queues_for_what_can_become_free() {
    let queued = Queued::new(1_000);
    let enter = |purpose, bytes, held| queued.enter("a", need("a", purpose, bytes, held));
    let all = queued.pool.try_take(1_000).unwrap();
    assert!(enter(Purpose::Admit, 126, 0).is_none());
    assert!(enter(Purpose::Store, 72, 900).is_none());
    // The requests that wait to expand hold half of the pool at most.
    let expanding = [
        enter(Purpose::Expand, 125, 300),
        enter(Purpose::Expand, 125, 200),
    ];
    assert!(expanding.iter().all(Option::is_some));
    assert!(enter(Purpose::Expand, 1, 1).is_none());
    drop(all);
    assert_eq!(queued.served().len(), 2);
    assert!(enter(Purpose::Expand, 1, 500).is_some());
}

/// The credit that a request still takes, and the credit that it holds.
struct Request {
    steps: VecDeque<(Purpose, u64)>,
    held: Option<Credit>,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Requests take credit in three steps, and return it at the end. While any of them waits, another one can go on.
    #[test]
    fn requests_never_wait_for_each_other_for_ever(
        sizes in prop::collection::vec((1_u64..=125, 0_u64..=125, 0_u64..=71), 1..60),
        order in prop::collection::vec(any::<prop::sample::Index>(), 200),
    ) {
        let pool = CreditPool::new(1_000);
        let (sender, granted) = channel();
        let mut ready: Vec<(Request, Option<Credit>)> = sizes.iter().map(|&(admit, expand, store)| {
            let steps = [(Purpose::Admit, admit), (Purpose::Expand, expand), (Purpose::Store, store)];
            (Request { steps: steps.into(), held: None }, None)
        }).collect();
        let mut waiting = Vec::new();
        let mut order = order.iter().cycle();
        while !ready.is_empty() || !waiting.is_empty() {
            prop_assert!(!ready.is_empty(), "{} requests wait for each other", waiting.len());
            let at = order.next().unwrap().index(ready.len());
            let (mut request, taken) = ready.swap_remove(at);
            match (&mut request.held, taken) {
                (Some(held), Some(taken)) => held.join(taken),
                (held, taken) => *held = taken.or(held.take()),
            }
            // A request without a further step is done, and so is one that may not wait.
            if let Some((purpose, bytes)) = request.steps.pop_front() {
                let held = request.held.as_ref().map_or(0, Credit::bytes);
                let need = need("a", purpose, bytes, held);
                if let Some(taken) = pool.try_take_for(&need) {
                    ready.push((request, Some(taken)));
                } else {
                    let (sender, number) = (sender.clone(), waiting.len());
                    let grant = move |credit| drop(sender.send((number, credit)));
                    let place = pool.queue(need, grant);
                    waiting.push(place.map(|place| (request, place)));
                }
            } else {
                drop(request);
            }
            for (number, credit) in granted.try_iter() {
                let (request, _place) = waiting[number].take().unwrap();
                ready.push((request, Some(credit)));
            }
            while let Some(None) = waiting.last() {
                waiting.pop();
            }
        }
        prop_assert_eq!((pool.used(), pool.waiting()), (0, 0));
    }
}

/// Credit that one thread returns must not be missed by another one that has just begun to wait.
#[test]
fn no_waiting_request_is_forgotten() {
    const TENANTS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    let pool = CreditPool::new(1_000);
    // The threads that have neither ended nor wait. Only these can grant credit, however long they take.
    let running = Arc::new(AtomicUsize::new(TENANTS.len()));
    let wait = |need| {
        let ((sender, granted), woken) = (channel(), Arc::clone(&running));
        let _place = pool.queue(need, move |credit| {
            woken.fetch_add(1, Ordering::SeqCst);
            drop(sender.send(credit));
        });
        running.fetch_sub(1, Ordering::SeqCst);
        loop {
            match granted.recv_timeout(Duration::from_millis(100)) {
                Err(RecvTimeoutError::Timeout) => assert_ne!(running.load(Ordering::SeqCst), 0),
                credit => return credit.unwrap(),
            }
        }
    };
    let worker = |tenant: &'static str| {
        for round in 0..3_000 {
            let need = need(tenant, Purpose::Admit, 100 + round % 25, 0);
            std::hint::black_box(pool.try_take_for(&need).unwrap_or_else(|| wait(need)));
        }
        running.fetch_sub(1, Ordering::SeqCst);
    };
    std::thread::scope(|scope| {
        for tenant in TENANTS {
            scope.spawn(move || worker(tenant));
        }
    });
    assert_eq!((pool.used(), pool.waiting()), (0, 0));
}
