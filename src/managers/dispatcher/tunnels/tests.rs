//! Tests of tunnel requests to agents that respond, are unreachable, or are too old.

use swarm_domain::Node;
use swarm_domain::node::NodeSpec;
use swarm_state::fixtures::{node, node_id};
use swarm_state::{Change, Object, Precondition};

use super::*;
use crate::fuzz::{agent, alone};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The tunnels of a manager whose state has two nodes: `near` and `far`.
async fn tunnels(env: &Env, scope: &AsyncTaskScope) -> NodeTunnels {
    let store = Store::in_memory(env.clone());
    let named = |number, name: &str| {
        let spec = NodeSpec { name: name.to_owned(), ..NodeSpec::default() };
        let object = Object::Node(Arc::new(Node { spec, manager: None, ..node(number) }));
        Change::Put { object, expect: Precondition::Absent }
    };
    store.propose(None, vec![named(1, "near"), named(2, "far")], TIMEOUT).await.unwrap();
    alone(env, &store, scope).tunnels()
}

fn engine() -> TunnelRequest {
    TunnelRequest { kind: Some(Kind::Engine(EngineRequest {})) }
}

#[tokio::test(start_paused = true)]
async fn only_the_requested_node_can_connect_back() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let lines = tunnels(&env, &scope).await;
    let (outbox, mut asked) = mpsc::channel(9);
    lines.attach(node_id(1), agent(1, outbox));
    let answer = async {
        let message = asked.recv().await.unwrap().unwrap();
        let Some(ToAgent::Line(call)) = message.kind else { panic!("{message:?}") };
        assert_eq!(call.request, Some(engine()));
        let nothing = futures::stream::empty();
        assert!(lines.complete_callback(node_id(2), &call.line, Box::pin(nothing)).is_err());
        let (to, said) = mpsc::channel(9);
        let heard = lines.complete_callback(
            node_id(1),
            &call.line,
            Box::pin(ReceiverStream::new(said).map(Ok)),
        );
        let mut line = Tunnel::new(to, heard.unwrap());
        line.to.send(Bytes::new()).await.unwrap();
        while let Some(data) = line.from.next().await.unwrap() {
            line.to.send(data).await.unwrap();
        }
        line.to.end().await.unwrap();
    };
    let ask = async {
        let mut line = lines.open(node_id(1), engine()).await.unwrap();
        line.to.send(Bytes::from_static(b"hello")).await.unwrap();
        line.to.end().await.unwrap();
        assert_eq!(line.from.next().await, Ok(Some(Bytes::from_static(b"hello"))));
        assert_eq!(line.from.next().await, Ok(None));
    };
    tokio::join!(ask, answer);
    assert!(lines.registry().pending.is_empty());
    scope.shutdown(TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn unreachable_or_outdated_node_is_reported_within_seconds() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let lines = tunnels(&env, &scope).await;
    let asked = env.clock.timeout(TIMEOUT, lines.open(node_id(2), engine())).await.unwrap();
    let Err(TunnelError::Unavailable(text)) = asked else { panic!("{asked:?}") };
    assert!(text.starts_with("node far cannot be reached: no manager"), "{text}");
    let (outbox, _silent) = mpsc::channel(9);
    lines.attach(node_id(2), agent(1, outbox));
    let asked = env.clock.timeout(TIMEOUT, lines.open(node_id(2), engine())).await.unwrap();
    let Err(TunnelError::Unavailable(text)) = asked else { panic!("{asked:?}") };
    assert!(text.contains("its daemon is not responding"), "{text}");
    scope.shutdown(TIMEOUT).await;
}
