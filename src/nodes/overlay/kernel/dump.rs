//! Lists the kernel's interfaces, addresses, neighbours and routing rules.
//!
//! rtnetlink's own dumps fail if the list changes meanwhile, which is the rule while many containers start, or if one entry
//! cannot be decoded. These return what was read, and a later reconciliation corrects what that has missed.

use futures::StreamExt as _;
use nix::libc::NETLINK_ROUTE;
use rtnetlink::packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::link::LinkMessage;
use rtnetlink::packet_route::neighbour::{NeighbourFlags, NeighbourMessage};
use rtnetlink::packet_route::rule::RuleMessage;
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};
use rtnetlink::proto::{self, ConnectionHandle, NetlinkProtoError};
use rtnetlink::sys::SocketAddr;
use swarm_env::AsyncTaskScope;

use super::netlink::{cannot_open, failed, spawn_connection};
use crate::Error;

#[derive(Clone, Debug)]
pub(crate) struct DumpSocket(ConnectionHandle<Message>);

impl DumpSocket {
    pub(crate) fn open(scope: &AsyncTaskScope) -> Result<Self, Error> {
        let (connection, handle, _) =
            proto::new_connection(NETLINK_ROUTE).map_err(|error| cannot_open(&error))?;
        spawn_connection(scope, connection);
        Ok(Self(handle))
    }

    pub(crate) async fn links(&self) -> Result<Vec<LinkMessage>, Error> {
        let pick = |it| if let Message::NewLink(it) = it { Some(it) } else { None };
        self.dump("list interfaces", Message::GetLink(LinkMessage::default()), pick).await
    }

    pub(crate) async fn addresses(&self) -> Result<Vec<AddressMessage>, Error> {
        let pick = |it| if let Message::NewAddress(it) = it { Some(it) } else { None };
        self.dump("list addresses", Message::GetAddress(AddressMessage::default()), pick).await
    }

    /// The family `Bridge` selects forwarding entries, and the flag `Proxy` those of proxy NDP.
    pub(crate) async fn neighbours(
        &self,
        family: AddressFamily,
        flags: NeighbourFlags,
    ) -> Result<Vec<NeighbourMessage>, Error> {
        let mut request = NeighbourMessage::default();
        request.header.family = family;
        request.header.flags = flags;
        let pick = |it| if let Message::NewNeighbour(it) = it { Some(it) } else { None };
        self.dump("list neighbours", Message::GetNeighbour(request), pick).await
    }

    /// Lists the routing rules of IPv4, and those of IPv6 if the kernel has it.
    pub(crate) async fn rules(&self) -> Result<Vec<RuleMessage>, Error> {
        let of_family = |family| {
            let mut request = RuleMessage::default();
            request.header.family = family;
            let pick = |it| if let Message::NewRule(it) = it { Some(it) } else { None };
            self.dump("list routing rules", Message::GetRule(request), pick)
        };
        let mut rules = of_family(AddressFamily::Inet).await?;
        rules.extend(of_family(AddressFamily::Inet6).await.unwrap_or_default());
        Ok(rules)
    }

    async fn dump<T>(
        &self,
        act: &str,
        request: Message,
        pick: fn(Message) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let broken = |error| failed(act.to_owned(), &rtnetlink::Error::NetlinkProtoError(error));
        let mut request = NetlinkMessage::from(request);
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let mut replies = self.0.request(request, SocketAddr::new(0, 0)).map_err(broken)?;
        let mut found = Vec::new();
        while let Some(reply) = replies.next().await {
            match reply.map(|it| it.payload) {
                Ok(NetlinkPayload::InnerMessage(message)) => found.extend(pick(message)),
                Ok(NetlinkPayload::Error(error)) if !error.is_ack() => {
                    return Err(failed(act.to_owned(), &rtnetlink::Error::NetlinkError(error)));
                }
                Ok(_) => {}
                Err(error @ NetlinkProtoError::MalformedMessage { .. }) => {
                    tracing::debug!(%error, act, "skipped a netlink message");
                }
                Err(error) => return Err(broken(error)),
            }
        }
        Ok(found)
    }
}
