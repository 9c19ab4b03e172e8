//! The templates that are encoded before the first span is sent: the resources of all processes, and a stock of traces.

use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::flows::{self, Flow, Outcome};
use super::options::Shape;
use super::outbox::Pending;
use super::plan::TracePlan;
use super::services::{INSTANCES, Scope, Service};
use super::template::{SpanTemplate, TraceTemplate};

/// The number of a process: `service * INSTANCES + instance`.
pub(super) type ResourceIndex = usize;

/// Number of processes of the shop.
pub(super) const RESOURCES: usize = Service::ALL.len() * INSTANCES;

/// The encoded resources and scopes of all processes.
#[derive(Debug)]
pub(super) struct Processes {
    resources: Vec<Vec<u8>>,
    scopes: Vec<Vec<u8>>,
}

impl Processes {
    pub(super) fn new(rng: &mut ChaCha8Rng) -> Self {
        let mut resources = Vec::with_capacity(RESOURCES);
        let mut scopes = Vec::new();
        for service in Service::ALL {
            resources.extend((0..INSTANCES).map(|instance| service.resource(instance, rng)));
            scopes.extend(Scope::ALL.map(|scope| service.scope(scope)));
        }
        Self { resources, scopes }
    }

    pub(super) fn resource(&self, index: ResourceIndex) -> &[u8] {
        self.resources.get(index).map_or(&[], Vec::as_slice)
    }

    pub(super) fn scope(&self, index: ResourceIndex, scope: usize) -> &[u8] {
        let at = index / INSTANCES * Scope::ALL.len() + scope;
        self.scopes.get(at).map_or(&[], Vec::as_slice)
    }
}

/// Variants of each kind of healthy trace.
const HEALTHY_VARIANTS: usize = 24;
/// Variants of each kind of failed or slow trace.
const RARE_VARIANTS: usize = 10;

/// The templates of a seed.
#[derive(Debug)]
pub(super) struct Library {
    pub(super) processes: Processes,
    traces: Vec<TraceTemplate>,
    /// The numbers of the variants of each flow and outcome.
    stock: Vec<Vec<usize>>,
    /// Variants of checkouts that fail because of the payment service's new release.
    faulty: Vec<usize>,
    /// Variants of checkouts that the release makes slower, for each outcome.
    delayed: Vec<Vec<usize>>,
    breaks_propagation: bool,
    repeated_keys: f64,
    /// The number of spans that should have repeated a key so far, and have not.
    owed_repeats: f64,
}

impl Library {
    pub(super) fn new(shape: &Shape) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(shape.seed);
        let mut library = Self {
            processes: Processes::new(&mut rng),
            traces: Vec::new(),
            stock: Vec::new(),
            faulty: Vec::new(),
            delayed: Vec::new(),
            breaks_propagation: shape.breaks_propagation,
            repeated_keys: shape.repeated_keys,
            owed_repeats: 0.0,
        };
        for flow in Flow::ALL {
            for outcome in Outcome::ALL {
                let variants = match outcome {
                    Outcome::Healthy => HEALTHY_VARIANTS,
                    Outcome::Slow | Outcome::Failed => RARE_VARIANTS,
                };
                let numbers = (0..variants)
                    .map(|_| library.add(&flow.plan(outcome, &mut rng)))
                    .collect();
                library.stock.push(numbers);
            }
        }
        for _ in 0..RARE_VARIANTS {
            let number = library.add(&flows::faulty_checkout(&mut rng));
            library.faulty.push(number);
        }
        for outcome in Outcome::ALL {
            let numbers = (0..RARE_VARIANTS)
                .map(|_| library.add(&flows::delayed_checkout(outcome, &mut rng)))
                .collect();
            library.delayed.push(numbers);
        }
        library
    }

    /// Chooses a random variant with this outcome.
    pub(super) fn choose(&self, outcome: Outcome, rng: &mut ChaCha8Rng) -> usize {
        let mut dice = rng.random_range(0..Flow::ALL.map(Flow::weight).iter().sum());
        let mut chosen = Flow::Checkout;
        for flow in Flow::ALL {
            if dice < flow.weight() {
                chosen = flow;
                break;
            }
            dice -= flow.weight();
        }
        let variants = &self.stock[chosen as usize * 3 + outcome as usize];
        variants[rng.next_u32() as usize % variants.len()]
    }

    /// Chooses a random trace that fails because of the payment service's new release.
    pub(super) fn choose_faulty(&self, rng: &mut ChaCha8Rng) -> usize {
        self.faulty[rng.next_u32() as usize % self.faulty.len()]
    }

    /// Chooses a random checkout with this outcome that the release makes slower.
    pub(super) fn choose_delayed(&self, outcome: Outcome, rng: &mut ChaCha8Rng) -> usize {
        let variants = &self.delayed[outcome as usize];
        variants[rng.next_u32() as usize % variants.len()]
    }

    /// The template of a trace.
    pub(super) fn trace(&self, number: usize) -> &TraceTemplate {
        &self.traces[number]
    }

    /// The template of a pending span.
    pub(super) fn span(&self, pending: &Pending) -> &SpanTemplate {
        &self.traces[pending.trace].spans[pending.span]
    }

    fn add(&mut self, plan: &TracePlan) -> usize {
        let number = self.encode(plan);
        let mishaps = flows::mishaps(plan).map(|plans| plans.map(|plan| self.encode(&plan)));
        self.traces[number].mishaps = mishaps;
        number
    }

    fn encode(&mut self, plan: &TracePlan) -> usize {
        let follow_up = plan.follow_up.as_deref().cloned().map(|mut plan| {
            if self.breaks_propagation {
                plan.spans.iter_mut().for_each(|span| span.links.clear());
            }
            self.push(plan, None)
        });
        self.push(plan.clone(), follow_up)
    }

    /// Repeated keys take no random numbers, so a seed gives the same traces with and without them.
    fn push(&mut self, mut plan: TracePlan, follow_up: Option<usize>) -> usize {
        for span in &mut plan.spans {
            self.owed_repeats += self.repeated_keys;
            if self.owed_repeats >= 1.0 && !span.attributes.is_empty() {
                span.attributes.extend_from_within(..1);
                self.owed_repeats -= 1.0;
            }
        }
        self.traces.push(TraceTemplate::of(&plan, follow_up));
        self.traces.len() - 1
    }
}
