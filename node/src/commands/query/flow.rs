//! `spandrel query flow`.

use spandrel_api::client::FlowParameters;
use spandrel_api::trace_id::parse_trace_id;

use super::explain_absence;
use crate::cli::FlowArgs;
use crate::commands::{answer, connect};
use crate::output::{colour, receipt_line, width};
use crate::waterfall::{Drawing, draw_flow};

pub(super) async fn run(args: &FlowArgs) -> anyhow::Result<()> {
    let trace_id = parse_trace_id(&args.trace_id)?.to_string();
    let mut parameters = FlowParameters::default();
    (parameters.depth, parameters.limit) = (args.depth, args.limit);
    parameters.include_dropped = args.include_dropped;
    let client = connect(&args.client).await?;
    let flow = client.flow(&trace_id, &parameters).await;
    let flow = flow.map_err(|error| explain_absence(&trace_id, error))?;
    let drawing = Drawing {
        width: args.width.unwrap_or_else(width),
        colour: colour(args.client.color),
        true_scale: args.true_scale,
        ..Drawing::default()
    };
    let mut text = draw_flow(&flow, &drawing);
    if flow.is_cut {
        text += "the flow has more than is shown: raise --depth or --limit, or begin at another of its traces\n";
    } else if flow.traces.len() == 1 && flow.receipt.complete {
        text += "no linked trace was found";
        if !args.include_dropped {
            text += "; --include-dropped searches dropped ones too";
        }
        text += "\n";
    }
    answer(&args.client, &flow, &(text + &receipt_line(&flow.receipt)))
}
