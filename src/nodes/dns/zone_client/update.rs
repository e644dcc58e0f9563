//! Builds dynamic DNS updates (RFC 2136) and their TSIG signatures (RFC 8945). This module does no I/O.

use hickory_server::proto::ProtoError;
use hickory_server::proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_server::proto::rr::rdata::tsig::{TsigAlgorithm, make_tsig_record};
use hickory_server::proto::rr::rdata::{TSIG, TXT};
use hickory_server::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_server::proto::serialize::binary::BinEncoder;
use swarm_domain::certificate::TsigKey;
use swarm_env::crypto;

use super::{DnsRecordChange, TxtRecord};

/// The TTL of ACME challenge records, in seconds.
const TTL: u32 = 60;
/// The allowed clock difference between this node and the name server for a TSIG signature, in seconds. RFC 8945 §10
/// recommends this value.
const FUDGE: u16 = 300;

/// Builds the dynamic update that adds a TXT record to a zone or removes exactly that record. Other records with the same
/// name are kept, because they belong to other ACME orders.
pub(crate) fn update(
    id: u16,
    zone: &Name,
    record: &TxtRecord,
    change: DnsRecordChange,
) -> Result<Message, ProtoError> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Update);
    message.add_query(Query::query(zone.clone(), RecordType::SOA));
    let mut name = Name::from_ascii(&record.name)?;
    name.set_fqdn(true);
    let data = RData::TXT(TXT::try_from(record.value.clone()).map_err(|error| error.to_string())?);
    let mut record = Record::from_rdata(name, TTL, data);
    if change == DnsRecordChange::Remove {
        (record.dns_class, record.ttl) = (DNSClass::NONE, 0);
    }
    message.add_authority(record);
    Ok(message)
}

/// Signs a message; `now` is in seconds since 1970. Returns it as bytes.
pub(crate) fn sign(mut message: Message, key: &TsigKey, now: u64) -> Result<Vec<u8>, String> {
    let encode = |message: &Message| message.to_vec().map_err(|error| error.to_string());
    let named = |text: &str| {
        let mut name = Name::from_ascii(text).map_err(|error| error.to_string())?;
        name.set_fqdn(true);
        Ok::<_, String>(name)
    };
    let name = named(&key.name)?;
    let algorithm = match key.algorithm.as_str() {
        "hmac-sha1" => TsigAlgorithm::HmacSha1,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => TsigAlgorithm::HmacSha256,
    };
    let bare = TSIG::new(algorithm, now, FUDGE, Vec::new(), message.metadata.id, None, Vec::new());
    let mut signed = encode(&message)?;
    let mut variables = Vec::new();
    bare.emit_tsig_for_mac(&mut BinEncoder::new(&mut variables), &name)
        .map_err(|error| error.to_string())?;
    signed.append(&mut variables);
    let mac = crypto::hmac_named(&key.algorithm, key.secret.expose(), &signed);
    let mac =
        mac.ok_or_else(|| format!("the TSIG key algorithm {} is not supported", key.algorithm))?;
    message.signature = Some(Box::new(make_tsig_record(name, bare.set_mac(mac))));
    encode(&message)
}

/// Returns the reason why a name server rejected an update; `None` if it applied the update.
pub(crate) fn rejection_reason(response: &Message) -> Option<String> {
    let code = response.metadata.response_code;
    if code == ResponseCode::NoError {
        return None;
    }
    let signature = response.additionals.iter().find_map(|it| match &it.data {
        RData::TSIG(signature) => signature.error,
        _ => None,
    });
    let reason = match signature.map(u16::from) {
        Some(16) => "it has a different secret or algorithm for this key (BADSIG)".to_owned(),
        Some(17) => "it does not know the key's name (BADKEY)".to_owned(),
        Some(18) => {
            "its clock differs from the leader's by more than 5 minutes (BADTIME)".to_owned()
        }
        _ if code == ResponseCode::Refused => {
            "the server does not allow this TSIG key to update the record (REFUSED)".to_owned()
        }
        _ if code == ResponseCode::NotAuth => {
            "it is not the primary server of the zone, or needs a key (NOTAUTH)".to_owned()
        }
        _ => code.to_string(),
    };
    Some(reason)
}
