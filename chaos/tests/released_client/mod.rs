//! Programs that were written against the Rust client of a release still compile and work.

mod program_0_1;

use spandrel_chaos::node_process::NodeProcess;

#[tokio::test]
async fn a_program_for_the_released_client_works() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB", "--keep-all"], None);
    let node = node.await.unwrap();
    let ports = node.ports();
    let ran = program_0_1::run(&ports.http.to_string(), &ports.otlp_grpc.to_string()).await;
    ran.unwrap();
}
