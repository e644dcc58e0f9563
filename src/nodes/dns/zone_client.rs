//! A client for public DNS zones: writes the records of ACME challenges, and checks their propagation.
//!
//! A zone's authoritative servers are queried directly, because a resolver may cache a negative answer for hours.

mod update;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_server::proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::{Name, RData, RecordType};
use swarm_domain::certificate::TsigKey;
use swarm_env::Env;

use super::answer::Transport;
use super::upstream::{UpstreamForwarder, exchange_tcp, exchange_udp};

const PORT: u16 = 53;
/// The timeout of one query to a name server; each query is attempted twice.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 2;
/// The EDNS UDP payload size in bytes. It avoids IP fragmentation on nearly all paths, as DNS Flag Day 2020 recommends.
const EDNS_PAYLOAD_BYTES: u16 = 1232;
/// The maximum number of CNAME records that are followed.
const MAX_CNAME_DEPTH: usize = 8;
const MAX_NAME_SERVERS: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TxtRecord {
    /// The record's name, without a trailing dot.
    pub name: String,
    pub value: String,
}

/// The kind of a dynamic update to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsRecordChange {
    /// Adds the DNS record, and keeps other records with the same name.
    Add,
    /// Removes exactly the given DNS record, and keeps other records with the same name.
    Remove,
}

/// The propagation status of a record across its zone's name servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsPropagationStatus {
    /// The name servers that serve the record.
    pub has: Vec<String>,
    /// The name servers of the zone that respond, but do not serve the DNS record yet.
    pub lacks: Vec<String>,
}

/// A client that queries DNS zones and changes them with dynamic updates.
#[derive(Debug)]
pub struct PublicZoneClient {
    env: Env,
    /// The recursive resolvers, for queries without a specific server.
    upstream: UpstreamForwarder,
    /// The primary name server of the zones that are changed.
    primary: Option<SocketAddr>,
    /// The name servers from the settings, which may listen on a non-standard port.
    configured: Vec<SocketAddr>,
}

impl PublicZoneClient {
    /// Creates a client that uses `resolvers` for recursive queries, by default those of the host.
    pub fn new(env: &Env, resolvers: Option<Vec<SocketAddr>>) -> Self {
        let configured = resolvers.clone().unwrap_or_default();
        let upstream = UpstreamForwarder::new(env.clone(), resolvers);
        Self { env: env.clone(), upstream, primary: None, configured }
    }

    /// Sets the primary name server, to which updates are sent.
    pub async fn with_server(mut self, host: &str, port: u16) -> Result<Self, String> {
        let found =
            self.env.clock.timeout(QUERY_TIMEOUT * 2, tokio::net::lookup_host((host, port)));
        let found = found.await.map_err(|_| format!("timed out resolving {host}"))?;
        let address = found.map_err(|error| format!("cannot resolve {host}: {error}"))?.next();
        let address = address.ok_or_else(|| format!("{host} has no address"))?;
        self.primary = Some(address);
        self.configured.push(address);
        Ok(self)
    }

    /// Returns the name at which a CA will look up a record. Users may delegate `_acme-challenge` to another zone with a
    /// CNAME; a wildcard CNAME for the whole domain is not such a delegation.
    pub async fn resolve_cname(&self, name: &str) -> String {
        let mut name = name.to_owned();
        for _ in 0..MAX_CNAME_DEPTH {
            let Some(target) = self.alias(&name).await else { break };
            let sibling =
                name.split_once('.').map(|(_, parent)| format!("_no-such-record.{parent}"));
            if let Some(sibling) = sibling
                && self.alias(&sibling).await.is_some_and(|other| other == target)
            {
                break;
            }
            name = target;
        }
        name
    }

    async fn alias(&self, name: &str) -> Option<String> {
        let response = self.query(None, name, RecordType::CNAME).await.ok()?;
        let found = response.answers.iter().find_map(|record| match &record.data {
            RData::CNAME(target) if is(&record.name, name) => Some(text(&target.0)),
            _ => None,
        });
        found.filter(|target| !target.eq_ignore_ascii_case(name))
    }

    /// Adds or removes a record at the primary name server.
    pub async fn change(
        &self,
        record: &TxtRecord,
        change: DnsRecordChange,
        key: Option<&TsigKey>,
    ) -> Result<(), String> {
        let server = self.primary.ok_or("no name server is configured")?;
        let zone = self.zone(Some(server), &record.name).await?;
        let message = update::update(self.id(), &zone, record, change);
        let message = message.map_err(|error| format!("{}: {error}", record.name))?;
        let now = self.env.clock.now().0 / 1_000_000_000;
        let bytes = match key {
            Some(key) => update::sign(message, key, now)?,
            None => message.to_vec().map_err(|error| error.to_string())?,
        };
        let response = self.send(server, &bytes, Transport::Tcp).await?;
        match update::rejection_reason(&response) {
            None => Ok(()),
            Some(reason) => {
                Err(format!("the name server {server} refuses {}: {reason}", record.name))
            }
        }
    }

    /// Checks which name servers of the zone serve a record. The result is empty if none can be queried.
    pub async fn propagation(&self, record: &TxtRecord) -> DnsPropagationStatus {
        let mut propagation = DnsPropagationStatus::default();
        let mut servers: Vec<(String, SocketAddr)> = Vec::new();
        for source in self.primary.into_iter().map(Some).chain([None]) {
            let Ok(zone) = self.zone(source, &record.name).await else { continue };
            servers = self.servers(source, &text(&zone)).await;
            if !servers.is_empty() {
                break;
            }
        }
        if let Some(primary) = self.primary.filter(|it| !servers.iter().any(|(_, at)| at == it)) {
            servers.push((primary.to_string(), primary));
        }
        let queries = servers.into_iter().take(MAX_NAME_SERVERS).map(|(name, server)| async move {
            (name, self.query(Some(server), &record.name, RecordType::TXT).await)
        });
        for (name, response) in futures::future::join_all(queries).await {
            let Ok(response) = response else { continue };
            let code = response.metadata.response_code;
            if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
                continue;
            }
            let has = response.answers.iter().any(|it| match &it.data {
                RData::TXT(text) => text.txt_data.concat() == record.value.as_bytes(),
                _ => false,
            });
            if has { propagation.has.push(name) } else { propagation.lacks.push(name) }
        }
        propagation
    }

    async fn zone(&self, server: Option<SocketAddr>, name: &str) -> Result<Name, String> {
        let response = self.query(server, name, RecordType::SOA).await?;
        let records = response.answers.iter().chain(&response.authorities);
        let mut zones = records.filter(|it| matches!(it.data, RData::SOA(_))).map(|it| &it.name);
        // For names that exist only inside an organisation, the root zone gives the negative answer.
        zones.next().filter(|it| !it.is_root()).cloned().ok_or_else(|| {
            let server = server.map_or_else(|| "the resolver".to_owned(), |it| it.to_string());
            let code = response.metadata.response_code;
            format!("{server} has no zone for {name} ({code})")
        })
    }

    /// The name servers of a zone, with their addresses.
    async fn servers(&self, source: Option<SocketAddr>, zone: &str) -> Vec<(String, SocketAddr)> {
        let Ok(response) = self.query(source, zone, RecordType::NS).await else {
            return Vec::new();
        };
        let names = response.answers.iter().filter_map(|record| match &record.data {
            RData::NS(name) => Some(text(&name.0)),
            _ => None,
        });
        let mut servers = Vec::new();
        for name in names.take(MAX_NAME_SERVERS) {
            let mut found = Vec::new();
            for source in source.into_iter().map(Some).chain([None]) {
                for kind in [RecordType::A, RecordType::AAAA] {
                    let response = self.query(source, &name, kind).await;
                    let records = response.map(|it| it.answers).unwrap_or_default();
                    found.extend(records.iter().filter_map(|record| match record.data {
                        RData::A(address) => Some(IpAddr::V4(address.0)),
                        RData::AAAA(address) => Some(IpAddr::V6(address.0)),
                        _ => None,
                    }));
                }
                if !found.is_empty() {
                    break;
                }
            }
            servers.extend(
                found.into_iter().map(|address| (name.clone(), self.socket_address(address))),
            );
        }
        servers
    }

    fn socket_address(&self, address: IpAddr) -> SocketAddr {
        let configured = self.configured.iter().find(|configured| configured.ip() == address);
        configured.copied().unwrap_or_else(|| SocketAddr::new(address, PORT))
    }

    /// Queries a specific name server, or else the recursive resolvers.
    async fn query(
        &self,
        server: Option<SocketAddr>,
        name: &str,
        kind: RecordType,
    ) -> Result<Message, String> {
        let mut query = Message::new(self.id(), MessageType::Query, OpCode::Query);
        query.metadata.recursion_desired = server.is_none();
        let mut query_name = Name::from_ascii(name).map_err(|error| format!("{name}: {error}"))?;
        query_name.set_fqdn(true);
        query.add_query(Query::query(query_name, kind));
        let mut edns = Edns::new();
        edns.set_max_payload(EDNS_PAYLOAD_BYTES).set_version(0);
        query.set_edns(edns);
        let bytes = query.to_vec().map_err(|error| error.to_string())?;
        let mut transport = Transport::Udp;
        loop {
            let response = match server {
                Some(server) => self.send(server, &bytes, transport).await?,
                None => {
                    let response = self.upstream.query(&bytes, transport, |_| false).await;
                    read(&response.ok_or("no resolver responded")?)?
                }
            };
            if !response.metadata.truncation || transport == Transport::Tcp {
                return Ok(response);
            }
            transport = Transport::Tcp;
        }
    }

    async fn send(
        &self,
        server: SocketAddr,
        bytes: &[u8],
        transport: Transport,
    ) -> Result<Message, String> {
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let response = async {
                match transport {
                    Transport::Udp => exchange_udp(server, bytes).await,
                    Transport::Tcp => exchange_tcp(server, bytes).await,
                }
            };
            match self.env.clock.timeout(QUERY_TIMEOUT, response).await {
                Ok(Ok(response)) => return read(&response),
                Ok(Err(error)) => last = error.to_string(),
                Err(_) => "no response".clone_into(&mut last),
            }
        }
        Err(format!("the request to the name server {server} failed: {last}"))
    }

    fn id(&self) -> u16 {
        let mut bytes = [0; 2];
        self.env.entropy.fill(&mut bytes);
        u16::from_be_bytes(bytes)
    }
}

fn read(bytes: &[u8]) -> Result<Message, String> {
    Message::from_vec(bytes).map_err(|error| format!("invalid DNS response: {error}"))
}

/// Formats a DNS name as the ACME settings store it: in lower case and without a trailing dot.
fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

fn is(name: &Name, other: &str) -> bool {
    text(name) == other.trim_end_matches('.').to_ascii_lowercase()
}
