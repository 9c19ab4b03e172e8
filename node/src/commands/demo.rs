//! `spandrel demo`.

use spandrel_model::amount::counted;
use tokio::sync::watch;

use super::{credentials, print_json};
use crate::cli::DemoArgs;
use crate::demo::{self, DemoOptions};

/// Sends traffic until it is stopped, then prints a report.
///
/// # Errors
/// The endpoint cannot be reached, the tenant has real spans, or an option is invalid.
pub async fn run(args: DemoArgs) -> anyhow::Result<()> {
    for (option, share) in [
        ("--errors", args.errors),
        ("--slow", args.slow),
        ("--repeated-keys", args.repeated_keys),
        ("--late-spans", args.late_spans),
    ] {
        anyhow::ensure!(
            (0.0..=1.0).contains(&share),
            "{option} must be from 0 to 1, got {share}"
        );
    }
    anyhow::ensure!(
        args.rate >= 0.0 && args.rate.is_finite(),
        "--rate must be 0 or more, got {}",
        args.rate
    );
    // The time is the seed, so that two runs have different ids by default.
    let seed = args.seed.unwrap_or_else(|| spandrel_api::time::now().0);
    let (endpoint, credentials) = credentials(&args.credentials, &args.endpoint)?;
    let options = DemoOptions {
        credentials,
        endpoint,
        tenant: args.tenant,
        beside_real_spans: args.beside_real_spans,
        rate: args.rate,
        past: std::time::Duration::ZERO,
        duration: args.duration,
        spans: args.spans,
        batch_spans: args.batch,
        connections: args.connections,
        seed,
        errors: args.errors,
        errors_before: args.errors,
        slow: args.slow,
        grouping: args.grouping,
        breaks_propagation: args.break_propagation,
        repeated_keys: args.repeated_keys,
        late_spans: args.late_spans,
        history: args.history,
        progress: !args.json,
    };
    let (stop, stopped) = watch::channel(false);
    let signal = tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            // Fails only if the run has already ended.
            let _ = stop.send(true);
        }
        std::future::pending::<()>().await;
    });
    let report = demo::run(options, stopped).await?;
    signal.abort();
    if args.json {
        print_json(&report)?;
    } else {
        crate::output::print(&report.to_string())?;
    }
    anyhow::ensure!(
        report.abandoned_spans == 0,
        "{} given up: {}",
        counted(report.abandoned_spans, "span was", "spans were"),
        report.last_refusal
    );
    Ok(())
}
