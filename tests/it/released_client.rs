//! A program written against the client library of release 2d53dc5. That it compiles is most of the test.
#![expect(deprecated, reason = "the program uses the names of that release")]
#![expect(clippy::unneeded_wildcard_pattern, reason = "the patterns check that the fields exist")]

use futures::StreamExt as _;
use swarm::client::{
    Client, ClusterEvent, CommandOutput, ContainerHealth, Deployed, Error, KnownInstance,
    KnownService, KnownStack, LogLine, LogWish, Registration, ServiceEndpoint, ServiceHealth,
    ServiceSpec, StackDeploy,
};
use swarm::domain::companion::{Companion, CompanionRole};
use swarm::domain::container::{ContainerSpec, Mount};
use swarm::domain::instance::{Check, Registration as InstanceRegistration, Test};
use swarm::domain::mode::Mode;
use swarm::domain::placement::Placement;
use swarm::domain::policy::{RestartPolicy, UpdatePolicy};
use swarm::domain::resources::ResourceRequirements;
use swarm::domain::service::{EndpointSpec, TaskTemplate};

/// The types that a program names in order to build a spec or a registration.
type SpecParts = (
    (Companion, CompanionRole, ContainerSpec, Mount, Mode, Placement, RestartPolicy),
    (UpdatePolicy, ResourceRequirements, EndpointSpec, TaskTemplate, Check, Test),
);

async fn services(client: &Client, instance: &InstanceRegistration) -> Result<(), Error> {
    let _: Option<SpecParts> = None;
    let _: Vec<KnownService> = client.services().await?;
    let KnownService { id: _, spec, running: _, wanted, address: _, ports: _, instances, .. } =
        client.service("web").await?;
    for KnownInstance { address, health: _, message: _, .. } in instances {
        client.deregister("web", &address).await?;
    }
    let _: String = client.create(&spec).await?;
    client.scale("web", wanted).await?;
    client.update("web", |spec: &mut ServiceSpec| spec.labels.clear()).await?;
    client.settled("web").await?;
    client.register(instance as &Registration).await?;
    client.remove("web").await
}

async fn stacks(client: &Client) -> Result<(), Error> {
    let stack = StackDeploy {
        files: vec!["shop.yml".into()],
        name: None,
        prune: false,
        atomic: false,
        detach: false,
        keep_tags: false,
        with_registry_auth: false,
    };
    let Deployed { name, changes: _, notes: _, .. } = client.deploy(&stack).await?;
    let KnownStack { name, deploys: _, services: _, networks: _, secrets: _, .. } =
        client.stack(&name).await?;
    client.stop_stack(&name).await?;
    client.remove_stack(&name).await
}

async fn monitoring(client: &Client) -> Result<(), Error> {
    let _: Vec<ContainerHealth> = client.health().await?;
    let health: ServiceHealth = client.service_health("web").await?;
    let _: (usize, bool, u64) = (health.healthy(), health.is_well(), health.wanted);
    let _: Vec<ServiceEndpoint> = client.endpoints("web").await?;
    let CommandOutput { status: _, stdout: _, stderr: _, .. } =
        client.exec("web.1", &["ls"]).await?;
    let mut lines = client.logs("web", LogWish { tail: None, follow: false }).await?;
    while let Some(LogLine { task: _, time: _, is_error: _, text: _, .. }) =
        lines.next().await.transpose()?
    {}
    let _: Option<ClusterEvent> = client.events().await?.next().await.transpose()?;
    Ok(())
}

#[tokio::test]
async fn a_program_of_the_last_release_compiles_and_reports_an_unreachable_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let client = Client::at(&format!("unix://{}/swarm.sock", folder.path().display())).unwrap();
    let instance = serde_json::from_str(r#"{"Name": "db", "Address": "192.0.2.5"}"#).unwrap();
    assert!(client.check().await.is_err());
    assert!(services(&client, &instance).await.is_err());
    assert!(stacks(&client).await.is_err());
    assert!(monitoring(&client).await.is_err());
}
