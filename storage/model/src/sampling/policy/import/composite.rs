//! Imports a composite policy: the order and the shares of its sub-policies.

use super::policy::{Entries, Importer, name_of};
use super::values::Block;
use crate::policy::yaml::tree::Node;
use crate::yaml::Out;

/// A sub-policy with its share according to the file.
struct Sub {
    name: String,
    policy: Out,
    percent: Option<i64>,
}

impl Importer {
    /// Converts the fields of a composite.
    pub(crate) fn composite(
        &mut self,
        name: &str,
        block: Block<'_>,
        depth: usize,
    ) -> Result<Entries, String> {
        let total = block.number("max_total_spans_per_second")?.ok_or(
            "`composite.max_total_spans_per_second` is 0, so the Collector keeps no traces with it",
        )?;
        let mut subs = self.subs(block, depth)?;
        self.shares(name, block, &mut subs)?;
        let order = self.order(name, block, &subs)?;

        let mut entries = vec![("max_total_spans_per_second".to_owned(), total.out())];
        entries.extend(order.map(|order| ("policy_order".to_owned(), order)));
        let shares = subs.iter().filter_map(|sub| {
            let percent = Out::scalar(sub.percent?);
            let policy = ("policy".to_owned(), Out::text(&sub.name));
            Some(Out::Map(vec![policy, ("percent".to_owned(), percent)]))
        });
        let shares: Vec<Out> = shares.collect();
        let policies = subs.into_iter().map(|sub| sub.policy).collect();
        entries.push(("composite_sub_policy".to_owned(), Out::List(policies)));
        if !shares.is_empty() {
            entries.push(("rate_allocation".to_owned(), Out::List(shares)));
        }
        Ok(entries)
    }

    fn subs(&mut self, block: Block<'_>, depth: usize) -> Result<Vec<Sub>, String> {
        let key = "composite_sub_policy";
        let Out::List(policies) = self.list(block, key, depth)?.1 else {
            return Err(format!("it has no {key}"));
        };
        let nodes = block.node.and_then(|block| block.get(key));
        let names = nodes.map(Node::items).unwrap_or_default().iter();
        let subs = names.map(name_of).zip(policies);
        Ok(subs
            .map(|(name, policy)| Sub {
                name,
                policy,
                percent: None,
            })
            .collect())
    }

    /// With the Collector, a sub-policy that `rate_allocation` does not name keeps nothing, which users hardly
    /// intend. The import gives it an equal part of the remaining share, or omits it when nothing remains.
    fn shares(&mut self, name: &str, block: Block<'_>, subs: &mut Vec<Sub>) -> Result<(), String> {
        let equal = i64::try_from(100 / subs.len().max(1)).unwrap_or(1).max(1);
        let allocation = block.node.and_then(|block| block.get("rate_allocation"));
        for item in allocation.map(Node::items).unwrap_or_default() {
            let share = Block {
                kind: "rate_allocation",
                node: Some(item),
            };
            let policy = share.text("policy")?.unwrap_or_default();
            let percent = share.number("percent")?.and_then(|percent| percent.whole);
            let percent = percent.filter(|percent| *percent > 0).unwrap_or(equal);
            match subs.iter_mut().find(|sub| sub.name == policy) {
                Some(sub) => sub.percent = Some(percent),
                None => self.note(format!(
                    "policy `{name}`: `rate_allocation` names `{policy}`, which is none of its sub-policies"
                )),
            }
        }
        let open: Vec<&str> = subs
            .iter()
            .filter(|sub| sub.percent.is_none())
            .map(|sub| sub.name.as_str())
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        let given: i64 = subs.iter().filter_map(|sub| sub.percent).sum();
        let each = 100i64.saturating_sub(given) / i64::try_from(open.len()).unwrap_or(i64::MAX);
        let open = open.join("`, `");
        let here = if each > 0 {
            "here these share what the others leave"
        } else {
            "they are left out, since the others leave nothing"
        };
        self.note(format!(
            "policy `{name}`: the Collector keeps no traces with sub-policies without a `rate_allocation` (`{open}`); {here}"
        ));
        if each <= 0 {
            subs.retain(|sub| sub.percent.is_some());
        }
        Ok(())
    }

    /// The order of the sub-policies if it differs from that of the file. Spandrel requires a complete list.
    fn order(&mut self, name: &str, block: Block<'_>, subs: &[Sub]) -> Result<Option<Out>, String> {
        let asked = block.texts("policy_order")?;
        let mut order: Vec<&str> = Vec::new();
        let file = subs.iter().map(|sub| sub.name.as_str());
        for one in asked.iter().map(String::as_str).chain(file.clone()) {
            if !order.contains(&one) && subs.iter().any(|sub| sub.name == one) {
                order.push(one);
            }
        }
        if file.eq(order.iter().copied()) {
            return Ok(None);
        }
        self.note(format!(
            "policy `{name}`: the Collector ignores `policy_order` and checks the sub-policies in the order of the \
             file; Spandrel follows it: {}",
            order.join(", ")
        ));
        Ok(Some(Out::List(order.into_iter().map(Out::text).collect())))
    }
}
