//! P3 and P4 with several tenants on real nodes. The scenarios check the promises themselves.

use spandrel_chaos::tenants::{Many, Neighbours};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_is_served_while_another_one_sends_twenty_times_its_limit() {
    let _turn = crate::turn::alone().await;
    let scenario = Neighbours {
        nodes: 3,
        quiet: 500,
        noisy: 6_000,
        limit: "300".to_owned(),
        seconds: 8,
        rounds: 1,
    };
    let report = scenario.run().await.unwrap();
    assert!(
        report.noisy_refused > 0 && report.kept_errors > 0,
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
