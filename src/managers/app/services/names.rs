//! Generates names for services whose users gave them none, as dockerd does for containers.

use swarm_domain::ServiceId;
use swarm_state::State;

const ADJECTIVES: [&str; 32] = [
    "amber", "bold", "brave", "bright", "brisk", "calm", "clear", "clever", "crisp", "eager",
    "early", "fair", "fleet", "fond", "gentle", "glad", "golden", "grand", "handy", "happy",
    "keen", "kind", "lively", "lucky", "merry", "neat", "quiet", "rapid", "sunny", "swift", "warm",
    "wise",
];
const ANIMALS: [&str; 32] = [
    "badger", "beaver", "bison", "crane", "dolphin", "eagle", "falcon", "ferret", "finch", "gecko",
    "heron", "ibis", "jackal", "koala", "lemur", "lynx", "marten", "newt", "ocelot", "otter",
    "owl", "panda", "puffin", "quail", "raven", "robin", "seal", "stork", "tapir", "turtle",
    "wombat", "wren",
];

/// Generates an unused name for a new service. The name is derived from the service's ID, so that a retried request gets
/// the same name.
pub(crate) fn generate(state: &State, id: ServiceId) -> String {
    let bytes = id.low_bytes();
    let word = |words: [&'static str; 32], byte: u8| words[usize::from(byte % 32)];
    let names = bytes
        .windows(2)
        .map(|pair| format!("{}_{}", word(ADJECTIVES, pair[0]), word(ANIMALS, pair[1])));
    let mut free = names.filter(|name| state.service_named(name).is_none());
    free.next().unwrap_or_else(|| format!("service-{id}"))
}

#[cfg(test)]
mod tests {
    use swarm_state::fixtures::{create, service, small};

    use super::*;

    #[test]
    fn generated_name_is_unused_and_deterministic() {
        let (mut state, id) = (small(), ServiceId::from_bytes([1; 16]));
        let first = generate(&state, id);
        assert_eq!(first, generate(&state, id));
        assert!(first.contains('_'), "{first}");
        let taken = swarm_domain::Service { name: first.clone(), ..service(9, 1) };
        let version = swarm_state::fixtures::version(9, 1, swarm_domain::ServiceSpec::default());
        let changes = vec![create(taken), create(version)];
        swarm_state::fixtures::commit(&mut state, changes).0.unwrap();
        assert_ne!(generate(&state, id), first);
    }
}
