//! The section `flows` of a policy file: how many linked traces are kept together with a failed one.

use super::error::PolicyError;
use super::yaml::fields::Item;
use crate::amount::counted;
use crate::limits::{
    MAX_FLOW_HOPS, MAX_FLOW_TRACES, MAX_FLOW_TRACES_PER_SECOND, MAX_FLOW_WAIT_MS, MIN_FLOW_WAIT_MS,
};

/// The name that verdicts of linked traces show as their policy.
pub const LINKED: &str = "linked";

/// The bounds within which a kept trace with an error, a seed, brings back its linked neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flows {
    /// The neighbours of one seed in each direction.
    pub traces: u32,
    /// The links between a seed and its farthest neighbour.
    pub hops: u32,
    /// The time for which a dropped trace can be brought back, and for which a seed waits for its consumers.
    pub max_wait_ms: u64,
    /// The neighbours that each node asks for in a second.
    pub traces_per_second: u64,
}

impl Default for Flows {
    fn default() -> Self {
        Self {
            traces: 16,
            hops: 3,
            max_wait_ms: 15 * 60_000,
            traces_per_second: 50,
        }
    }
}

impl Flows {
    pub(super) fn parse(item: &Item<'_>) -> Result<Self, PolicyError> {
        let (mut fields, mut flows) = (item.fields()?, Self::default());
        let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        if let Some(item) = fields.optional("traces") {
            flows.traces = small(item.whole(0, MAX_FLOW_TRACES)?);
        }
        if let Some(item) = fields.optional("hops") {
            flows.hops = small(item.whole(1, MAX_FLOW_HOPS)?);
        }
        if let Some(item) = fields.optional("max_wait") {
            flows.max_wait_ms = item.duration_ms(MIN_FLOW_WAIT_MS, MAX_FLOW_WAIT_MS)?;
        }
        if let Some(item) = fields.optional("traces_per_second") {
            flows.traces_per_second = item.whole(1, MAX_FLOW_TRACES_PER_SECOND)?;
        }
        fields.finish("flows")?;
        Ok(flows)
    }

    pub(super) fn describe(self) -> String {
        format!(
            "{LINKED}: keep up to {} before and after a kept trace with an error, within {} and {} s, up to {} a second per node",
            counted(self.traces as usize, "trace", "traces"),
            counted(self.hops as usize, "link", "links"),
            self.max_wait_ms / 1_000,
            self.traces_per_second
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::PolicySet;

    fn parse(name: &str, more: &str) -> Result<PolicySet, String> {
        let yaml = format!("policies: [{{name: {name}, type: always_sample}}]\n{more}");
        PolicySet::parse(&yaml, 1).map_err(|error| error.to_string())
    }

    #[test]
    fn only_a_file_with_the_section_keeps_linked_traces() {
        let flows = |more| parse("all", more).unwrap().flows();
        assert_eq!(flows(""), None);
        assert_eq!(flows("flows: {}"), Some(Flows::default()));
        assert_eq!(flows("flows: {traces: 0}"), None);
        let own = Flows {
            traces: 128,
            hops: 1,
            max_wait_ms: 3_600_000,
            traces_per_second: 7,
        };
        let text = "flows: {traces: 128, hops: 1, max_wait: 1h, traces_per_second: 7}";
        assert_eq!(flows(text), Some(own));
    }

    #[test]
    fn a_faulty_section_is_refused_with_its_field() {
        for (more, named) in [
            ("flows: {traces: 129}", "flows.traces"),
            ("flows: {hops: 0}", "flows.hops"),
            ("flows: {max_wait: 2h}", "flows.max_wait"),
            ("flows: {traces_per_second: 0}", "flows.traces_per_second"),
            ("flows: {hop: 2}", "hop"),
            ("flows: true", "flows"),
        ] {
            let error = parse("all", more).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn the_name_linked_is_free_only_without_the_section() {
        assert!(parse(LINKED, "").is_ok());
        assert!(parse(LINKED, "flows: {}").unwrap_err().contains("rename"));
    }
}
