//! Encodes the table of `packet_deadline`.

use std::time::Duration;

use super::{
    ADD_CHAIN, ADD_ELEMENTS, ADD_RULE, ADD_SET, APPEND, CREATE, DELETE_ELEMENTS, FAMILY, FIRST,
    IPV4, IPV6, RulesetBatch, TABLE, encode, expression, nested, number, text,
};

const NAME: &str = "lease";
const ADD_TABLE: u16 = 10 << 8;
const DELETE_TABLE: u16 = 10 << 8 | 2;
/// `NFT_SET_TIMEOUT`.
const TIMEOUT_FLAG: u32 = 0x10;
/// The data type `nf_proto`.
const FAMILY_TYPE: u32 = 2;
/// `NF_INET_LOCAL_OUT`.
const OUTPUT_HOOK: u32 = 3;
const VERDICT_REGISTER: u32 = 0;
const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// Creates or replaces the table.
pub(crate) fn creation(timeout: Duration) -> Vec<u8> {
    let mut batch = without_table();
    let set =
        [names(), number(3, TIMEOUT_FLAG), number(4, FAMILY_TYPE), number(5, 1), number(10, 1)];
    let hook = nested(4, &[number(1, OUTPUT_HOOK), number(2, 0)]);
    let chain = [text(1, TABLE), text(3, NAME), hook, number(5, DROP), text(7, "filter")];
    let accept = nested(2, &[nested(2, &[number(1, ACCEPT)])]);
    let rule = [
        expression("meta", &[number(1, FIRST), number(2, FAMILY)]),
        expression("lookup", &[text(1, NAME), number(2, FIRST), number(4, 1)]),
        expression("immediate", &[number(1, VERDICT_REGISTER), accept]),
    ];
    batch.0.extend([
        ((ADD_TABLE, CREATE), text(1, TABLE)),
        ((ADD_SET, CREATE), set.concat()),
        ((ADD_CHAIN, CREATE), chain.concat()),
        ((ADD_RULE, CREATE | APPEND), [names(), nested(4, &rule)].concat()),
    ]);
    with_elements(batch, timeout)
}

/// Replaces the elements of the set.
pub(crate) fn renewal(timeout: Duration) -> Vec<u8> {
    with_elements(RulesetBatch(vec![((DELETE_ELEMENTS, 0), names())]), timeout)
}

/// Removes the table, if it exists.
pub(crate) fn removal() -> Vec<u8> {
    without_table().bytes()
}

fn without_table() -> RulesetBatch {
    RulesetBatch(vec![((ADD_TABLE, CREATE), text(1, TABLE)), ((DELETE_TABLE, 0), text(1, TABLE))])
}

fn names() -> Vec<u8> {
    [text(1, TABLE), text(2, NAME)].concat()
}

fn with_elements(mut batch: RulesetBatch, timeout: Duration) -> Vec<u8> {
    let millis = u64::from(u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX));
    let element =
        |family| nested(1, &[nested(1, &[encode(1, &[family])]), encode(4, &millis.to_be_bytes())]);
    // The kernel rounds down to ticks of up to 10 ms, and takes zero for no timeout.
    if millis > 10 {
        let elements = nested(3, &[IPV4, IPV6].map(element));
        batch.0.push(((ADD_ELEMENTS, CREATE), [names(), elements].concat()));
    }
    batch.bytes()
}
