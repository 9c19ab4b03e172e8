//! `spandrel tenant cost`: the services, values or attributes that take the most room.

use clap::Args;
use serde_json::Value;
use spandrel_api::client::CostParameters;
use spandrel_api::dto::{CostAmount, CostResponse};
use spandrel_model::amount::format_rounded_size;
use spandrel_model::ids::TenantId;

use crate::cli::{ClientArgs, StartRange, name_default};
use crate::commands::{answer, connect};
use crate::output::{receipt_line, table};
use crate::waterfall::escape;

/// `spandrel tenant cost`.
#[derive(Debug, Args)]
#[command(mut_args = name_default("to", "now"), mut_args = name_default("last", "1h"))]
pub struct CostArgs {
    /// The tenant [default: that of --tenant or of the token]
    pub name: Option<TenantId>,
    /// A field of TraceQL such as span.http.route or name, or `key` for the attributes [default: resource.service.name]
    #[arg(long, value_name = "FIELD")]
    pub by: Option<String>,
    /// The range of time.
    #[command(flatten)]
    pub range: StartRange,
    /// Only spans of this deployment.environment.name
    #[arg(long)]
    pub environment: Option<String>,
    /// Only spans of this service.namespace
    #[arg(long)]
    pub namespace: Option<String>,
    /// Most rows, the largest first; at most 1000 [default: 20]
    #[arg(long)]
    pub limit: Option<u32>,
    /// How to reach a node
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Prints the cost of a tenant.
pub(super) async fn run(args: CostArgs) -> anyhow::Result<()> {
    let mut client = args.client;
    client.tenant = args.name.map(|name| name.to_string()).or(client.tenant);
    let mut parameters = CostParameters::default();
    (parameters.by, parameters.limit) = (args.by, args.limit);
    (parameters.from, parameters.to, parameters.last) =
        (args.range.from, args.range.to, args.range.last);
    (parameters.environment, parameters.namespace) = (args.environment, args.namespace);
    let cost = connect(&client).await?.cost(&parameters).await?;
    answer(&client, &cost, &render(&cost))
}

fn render(cost: &CostResponse) -> String {
    let cells = |label: String, amount: &CostAmount| {
        let has_no_page = amount.kept_spans > 0 && amount.disk_bytes == 0;
        let of_disk = |text| {
            if has_no_page {
                "not known yet".to_owned()
            } else {
                text
            }
        };
        let share = format!("{:.1} %", amount.share * 100.0);
        vec![
            label,
            amount.kept_spans.to_string(),
            format_rounded_size(amount.kept_bytes),
            of_disk(format_rounded_size(amount.disk_bytes)),
            if cost.by == "key" {
                of_disk(share)
            } else {
                share
            },
        ]
    };
    let listed = cost
        .rows
        .iter()
        .map(|row| cells(label(&row.value), &row.amount));
    let mut rows = Vec::from_iter(listed);
    rows.extend(cost.other.map(|other| cells("(other)".to_owned(), &other)));
    rows.push(cells("(all spans)".to_owned(), &cost.total));
    let (by, share) = match cost.by.as_str() {
        "key" => ("KEY", "OF DISK"),
        _ => ("VALUE", "OF KEPT"),
    };
    let mut text = table(&[by, "SPANS", "KEPT", "DISK", share], &rows);
    if let Some(rule) = &cost.drop_rule {
        text += &format!(
            "\nIf no search or sampling policy needs the largest, drop it from new spans: put this line first in the file of `spandrel rules show`, and apply that:\n{}\n\n",
            escape(rule)
        );
    }
    for hint in &cost.hints {
        text += &format!("note: {}\n", escape(hint));
    }
    text + &receipt_line(&cost.receipt)
}

fn label(value: &Value) -> String {
    match value {
        Value::Null => "(none)".to_owned(),
        Value::String(text) if !text.is_empty() => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_are_followed_by_their_sums_and_a_rule_that_can_be_pasted() {
        let row = |value: Value, bytes: u64, share: f64| json!({"value": value, "keptSpans": 2, "keptBytes": bytes, "diskBytes": 10, "share": share});
        let (rule, time) = (r#"- {key: "a \"b\\", do: drop}"#, "2026-12-01T00:00:00Z");
        let cost = json!({
            "by": "key", "dropRule": rule, "hints": ["an estimate"],
            "rows": [row(json!("x\u{1b}y"), 600, 0.6), row(json!(null), 300, 0.3)],
            "other": row(json!(null), 50, 0.05), "total": row(json!(null), 999, 1.0),
            "receipt": {"complete": true, "from": time, "to": time, "indexWatermark": time,
                "missing": [], "inspectedSpans": "2", "inspectedBytes": "1"},
        });
        let mut cost: CostResponse = serde_json::from_value(cost).unwrap();
        cost.rows[1].amount.disk_bytes = 0;
        let text = render(&cost);
        assert!(
            text.contains("not known yet  not known yet\n(other)"),
            "{text}"
        );
        let firsts = text
            .lines()
            .take(5)
            .map(|line| line.split("  ").next().unwrap());
        assert_eq!(
            Vec::from_iter(firsts),
            ["KEY", "x\\u{1b}y", "(none)", "(other)", "(all spans)"]
        );
        assert!(text.lines().nth(1).unwrap().ends_with("60.0 %"), "{text}");
        assert!(text.lines().any(|line| line == rule), "{text}");
        assert!(text.contains("note: an estimate\ncomplete from"), "{text}");
    }
}
