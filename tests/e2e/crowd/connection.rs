//! Opens the sessions of a simulated node, when and where the agent's own code decides to.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_agent::reconnect::{
    SessionClient, SessionFailure, SlowSessions, WELCOME_TIMEOUT, in_order,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::TlsIdentityHandle;
use swarm_transport::{
    AgentSessionStreams, EnrollmentResult, GrpcManagerLink, LinkError, ManagerChannelPool,
    ManagerLink as _,
};
use swarm_wire::node::{AgentMessage, Hello, ManagerMessage, Welcome};

use super::{Crowd, FromManager, SimulatedNode, ToManager};

pub(super) struct Connector {
    env: Env,
    crowd: Arc<Crowd>,
    link: GrpcManagerLink,
    managers: Vec<SocketAddr>,
    /// The first message of the next session.
    hello: Mutex<Hello>,
    welcome: Mutex<Welcome>,
    slow_sessions: SlowSessions,
}

pub(super) struct Session {
    pub(super) manager: SocketAddr,
    pub(super) link: AgentSessionStreams,
}

impl Connector {
    pub(super) fn new(
        node: &SimulatedNode,
        enrolled: &EnrollmentResult,
        managers: Vec<SocketAddr>,
        scope: AsyncTaskScope,
    ) -> Self {
        let env = node.env.clone();
        let identity = TlsIdentityHandle::new(enrolled.credentials.identity(&env.clock).unwrap());
        let channels = ManagerChannelPool::new(identity, env.clone(), scope.clone());
        Self {
            link: GrpcManagerLink::new(channels, env.clone(), scope),
            env,
            crowd: Arc::clone(&node.crowd),
            managers,
            hello: Mutex::new(node.hello()),
            welcome: Mutex::default(),
            slow_sessions: SlowSessions::default(),
        }
    }

    pub(super) fn set_hello(&self, hello: Hello) {
        *self.hello.lock().unwrap() = hello;
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.welcome.lock().unwrap().heartbeat_ms.into())
    }

    /// Unwraps an incoming message, and keeps the timings if it has any. The error is the reason for the session's end.
    pub(super) fn read(
        &self,
        message: Option<Result<ManagerMessage, LinkError>>,
    ) -> Result<FromManager, String> {
        let kind = message.ok_or("closed")?.map_err(|it| it.to_string())?.kind.unwrap();
        if let FromManager::Welcome(welcome) = &kind {
            self.welcome.lock().unwrap().clone_from(welcome);
        }
        Ok(kind)
    }

    async fn try_open(&self, manager: SocketAddr) -> Option<Session> {
        self.crowd.attempts.fetch_add(1, Ordering::Relaxed);
        let mut link = self.link.open(manager).await.ok()?;
        let kind = Some(ToManager::Hello(self.hello.lock().unwrap().clone()));
        link.outgoing.send(AgentMessage { kind }).await.ok()?;
        self.read(self.env.clock.timeout(WELCOME_TIMEOUT, link.incoming.recv()).await.ok()?)
            .ok()?;
        Some(Session { manager, link })
    }
}

impl SessionClient for Connector {
    type Session<'a> = Session;

    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn managers_in_order(&self, lost: Option<SocketAddr>) -> Vec<SocketAddr> {
        in_order(
            self.managers.clone(),
            Ipv4Addr::UNSPECIFIED.into(),
            lost,
            self.env.entropy.number(),
        )
    }

    fn open(&self, addr: SocketAddr) -> BoxFuture<'_, Result<Session, SessionFailure>> {
        Box::pin(async move { self.try_open(addr).await.ok_or(SessionFailure::Closed) })
    }

    fn reconnect_delay(&self) -> Duration {
        Duration::from_millis(self.welcome.lock().unwrap().reconnect_ms.into())
    }

    fn slow_sessions(&self) -> &SlowSessions {
        &self.slow_sessions
    }
}
