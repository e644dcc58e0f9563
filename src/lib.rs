//! `swarm`: a Raft-replicated, swarm-mode cluster manager. One binary is command line, node daemon,
//! manager, agent and DNS server.
//!
//! The library's interface is [`client`] and the types of [`domain`] that it takes and returns. Any release may change the
//! other items of `domain`, and the workspace's members (docs/architecture.md).

#[doc(inline)]
pub use swarm_domain as domain;

pub mod client {
    //! The Rust client library for a swarm: services, stacks, events, logs and exec, over a Unix socket, SSH or TLS.
    //!
    //! ```no_run
    //! use futures::StreamExt as _;
    //! use swarm::client::{Client, Error, StackDeploy};
    //!
    //! # async fn example() -> Result<(), Error> {
    //! let swarm = Client::from_env()?;
    //! let shop = StackDeploy { files: vec!["shop.yml".into()], ..StackDeploy::default() };
    //! for change in swarm.deploy(&shop).await?.changes {
    //!     println!("{change}");
    //! }
    //! swarm.scale("shop_web", 5).await?;
    //! let mut events = swarm.events().await?;
    //! while let Some(event) = events.next().await {
    //!     let event = event?;
    //!     println!("{} {} {:?}", event.kind, event.action, event.attributes.get("name"));
    //! }
    //! # Ok(())
    //! # }
    //! ```

    pub use swarm_client::{
        Client, ClusterEvent, CommandOutput, ContainerHealth, DeployReport, Error, InstanceInfo,
        LogLine, LogOptions, ServiceEndpoint, ServiceHealth, ServiceInfo, StackDeploy, StackInfo,
    };
    pub use swarm_domain::ServiceSpec;
    pub use swarm_domain::service::instance::Registration;

    /// An earlier name of [`LogOptions`].
    #[deprecated(note = "use `LogOptions`")]
    pub type LogWish = LogOptions;

    /// An earlier name of [`InstanceInfo`].
    #[deprecated(note = "use `InstanceInfo`")]
    pub type KnownInstance = InstanceInfo;

    /// An earlier name of [`ServiceInfo`].
    #[deprecated(note = "use `ServiceInfo`")]
    pub type KnownService = ServiceInfo;

    /// An earlier name of [`DeployReport`].
    #[deprecated(note = "use `DeployReport`")]
    pub type Deployed = DeployReport;

    /// An earlier name of [`StackInfo`].
    #[deprecated(note = "use `StackInfo`")]
    pub type KnownStack = StackInfo;
}
