//! Tests of joining under an ID that an admin has imported.

use swarm_domain::node::Description;
use swarm_state::ObjectKey;

use super::*;

impl Manager {
    /// Imports a node, and returns its token.
    async fn import(&self, id: NodeId) -> String {
        let object = Object::Node(Arc::new(Node::new(id, Role::Worker)));
        self.propose(vec![put(object, Precondition::Absent)]).await;
        token::make_for_node(self.store.view().cluster.as_ref().unwrap(), &self.node(id)).unwrap()
    }

    async fn assert_token_refused(&self, token: &str) {
        let error = self.enroll(token).await.unwrap_err().to_string();
        assert!(error.contains("invalid join token"), "{error}");
    }
}

#[tokio::test]
async fn token_of_a_node_is_valid_until_the_node_connects() {
    let (manager, id) = (Manager::start().await, NodeId::MAX);
    let token = manager.import(id).await;
    for _ in 0..2 {
        let identity = manager.enroll(&token).await.unwrap().identity;
        assert_eq!((identity.node, identity.role), (id, Role::Worker));
    }
    assert_eq!(manager.node(id).spec.availability, Availability::Drain);
    manager.change_node(id, |node| node.description = Some(Description::default())).await;
    manager.assert_token_refused(&token).await;
}

#[tokio::test]
async fn token_of_a_removed_node_is_never_valid_again() {
    let (manager, id) = (Manager::start().await, NodeId::MAX);
    let token = manager.import(id).await;
    manager
        .propose(vec![Change::Delete { key: ObjectKey::Node(id), expect: Precondition::Present }])
        .await;
    manager.assert_token_refused(&token).await;
    manager.import(id).await;
    manager.assert_token_refused(&token).await;
}

#[tokio::test]
async fn no_other_token_gives_the_id_of_a_node() {
    let (manager, id) = (Manager::start().await, NodeId::MAX);
    manager.import(id).await;
    let other = manager.import(node(7)).await.rsplit_once('-').unwrap().0.to_owned();
    manager.assert_token_refused(&other).await;
    for token in [manager.token(Role::Worker), manager.token(Role::Manager), other] {
        manager.assert_token_refused(&format!("{token}-{id}")).await;
    }
}

#[tokio::test]
async fn a_release_before_the_previous_one_cannot_join() {
    let manager = Manager::start().await;
    let (_, _, channels) = manager.joined(Role::Worker).await;
    let mut client = CertificateAuthorityClient::new(channels.channel(manager.addr));
    let request = |format| IssueRequest {
        csr_pem: NodeKey::generate().unwrap().request().unwrap(),
        token: manager.token(Role::Worker),
        format,
        ..IssueRequest::default()
    };
    client.issue(request(Format::OLDEST.0)).await.unwrap();
    let nodes = manager.store.view().nodes.len();
    let refusal = client.issue(request(Format::OLDEST.0 - 1)).await.unwrap_err();
    assert!(refusal.message().contains("cannot run beside versions before 0.8"), "{refusal}");
    assert_eq!(manager.store.view().nodes.len(), nodes);
}
