//! Tenants and tokens on real nodes. The scenarios check P3 and P4 themselves.

use spandrel_api::dto::CreateTokenRequest;
use spandrel_chaos::http::Metrics;
use spandrel_chaos::limits::DECIDED_DEADLINE;
use spandrel_chaos::node_process::NodeProcess;
use spandrel_chaos::observe::wait_until;
use spandrel_chaos::tenants::{Many, Neighbours};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_is_served_while_another_one_sends_twenty_times_its_limit() {
    let _turn = crate::turn::alone().await;
    let scenario = Neighbours {
        nodes: 3,
        quiet: 500,
        noisy: 6_000,
        limit: "300".to_owned(),
        error_reserve: "10%".to_owned(),
        seconds: 8,
        rounds: 1,
    };
    let report = scenario.run().await.unwrap();
    assert!(
        report.noisy_refused > 0 && report.kept_errors > 0 && report.refused_errors_found > 0,
        "{report:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_tenants_fit_the_least_memory() {
    let _turn = crate::turn::alone().await;
    // Many systems allow a process 1,024 open files.
    let scenario = Many {
        active: 500,
        rate: 2_000,
        seconds: 12,
    };
    let report = scenario.run().await.unwrap();
    assert!(report.spans > 0, "{report:?}");
}

#[tokio::test]
async fn metrics_tell_when_the_next_token_expires() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&[], None).await.unwrap();
    let client = node.client().await.unwrap();
    for (lifetime, days) in [
        (None, f64::INFINITY),
        (Some("90d"), 90.0),
        (Some("7d"), 7.0),
    ] {
        let request = CreateTokenRequest {
            name: "ci".to_owned(),
            role: "read".to_owned(),
            tenant: None,
            expires_in: lifetime.map(str::to_owned),
        };
        client.create_token(&request).await.unwrap();
        let is_shown = async || {
            let metrics = Metrics::read(node.ports().http).await?;
            let seconds = metrics.sum("spandrel_token_expiry_seconds", "");
            Ok((seconds / 86_400.0).round() == days)
        };
        wait_until("the expiry", DECIDED_DEADLINE, is_shown)
            .await
            .unwrap();
    }
}
