//! Tests a server's life cycle. The configured cluster is unreachable.

use std::sync::mpsc;

use sizegate_test_support::HANG_TIMEOUT;
use tokio::net::TcpStream;

use super::*;

/// Starts a server with two workers on free loopback ports. Also returns its bootstrap address.
async fn start() -> (RunningServer, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sizegate.yaml");
    let [bootstrap, node] = [1; 2].map(sizegate_test_support::ports::free_ports);
    let yaml = format!(
        "cluster: {{bootstrap_servers: [\"127.0.0.1:1\"]}}\nlistener: {{bind: \"127.0.0.1:{bootstrap}\", \
         advertised_host: h, node_ports: {{first: {node}, node_ids: 1-1}}}}\n"
    );
    std::fs::write(&file, yaml).unwrap();
    let (overrides, env) = Default::default();
    let config = sizegate_config::load(Some(&file), &overrides, &env, sizegate_store::option_name)
        .unwrap_or_else(|errors| panic!("{errors}"));
    let server = Server::bind(&config, Some(2)).await.unwrap();
    let ports: Vec<u16> = server.addresses().iter().map(SocketAddr::port).collect();
    assert_eq!(ports, [bootstrap, node]);
    let address = server.addresses()[0];
    (server.start(StartOptions::new(&config)).unwrap(), address)
}

/// Spawns one endless task on each worker. Returns a tracker that becomes empty once the workers
/// have dropped these tasks.
fn occupy_workers(server: &RunningServer) -> TaskTracker {
    let tasks = TaskTracker::new();
    for worker in server.workers() {
        tasks.spawn_on(std::future::pending::<()>(), worker);
    }
    tasks.close();
    tasks
}

#[tokio::test]
async fn draining_closes_the_listeners_and_makes_the_server_unready() {
    let (server, address) = start().await;
    TcpStream::connect(address).await.unwrap();
    server.drain();
    assert!(server.shared().readiness().why_not[0].starts_with("shutting down"));
    let refused = async {
        while TcpStream::connect(address).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(HANG_TIMEOUT, refused).await.unwrap();
}

#[tokio::test]
async fn dropping_a_server_stops_its_workers() {
    let (server, _) = start().await;
    let tasks = occupy_workers(&server);
    drop(server);
    timeout(HANG_TIMEOUT, tasks.wait()).await.unwrap();
}

#[tokio::test]
async fn shutdown_waits_neither_for_a_stuck_session_nor_for_blocking_work() {
    let (server, _) = start().await;
    let shared = Arc::clone(server.shared());
    let tasks = occupy_workers(&server);
    let worker = &server.workers()[0];
    server
        .sessions()
        .spawn_on(std::future::pending::<()>(), worker);
    let (release, released) = mpsc::channel::<()>();
    let (report_start, started) = tokio::sync::oneshot::channel();
    worker.spawn_blocking(move || {
        report_start.send(()).unwrap();
        let _ = released.recv();
    });
    started.await.unwrap();

    let shutdown = server.shutdown(Duration::from_millis(10));
    timeout(HANG_TIMEOUT, shutdown).await.unwrap();
    timeout(HANG_TIMEOUT, tasks.wait()).await.unwrap();
    assert!(!shared.is_control_plane_lost.load(Ordering::Relaxed));
    drop(release);
}
