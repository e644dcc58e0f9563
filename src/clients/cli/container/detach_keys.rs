//! The key sequence that detaches from a container's terminal, in the syntax of Docker's `--detach-keys`.

use std::str::FromStr;

use swarm_client::docker_config::DockerConfig;

/// The key sequence that detaches from a container's terminal, unless the user has configured another sequence.
const DEFAULT_KEYS: &str = "ctrl-p,ctrl-q";

/// The key sequence that detaches from a container's terminal, together with the part of it that the user has typed so
/// far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DetachKeys {
    /// The detach key sequence as the user specified it, such as `ctrl-p,ctrl-q`.
    pub(super) text: String,
    sequence: Vec<u8>,
    /// The most recently typed bytes, which are not forwarded to the container yet because they may be the beginning of
    /// the detach key sequence.
    withheld: Vec<u8>,
}

impl FromStr for DetachKeys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let byte = |key: &str| match (key.strip_prefix("ctrl-").map(str::as_bytes), key.as_bytes())
        {
            (Some(&[letter @ (b'a'..=b'z' | b'@' | b'['..=b'_')]), _) => Ok(letter & 0x1f),
            (_, &[letter]) => Ok(letter),
            (_, b"DEL") => Ok(0x7f),
            _ => Err(format!(
                "invalid key {key:?}: expected keys such as a or ctrl-p, separated by commas"
            )),
        };
        let sequence = text.split(',').map(byte).collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), sequence, withheld: Vec::new() })
    }
}

impl DetachKeys {
    /// Returns the detach keys from the `--detach-keys` flag, or else from `detachKeys` in Docker's `config.json`, or
    /// else the default keys.
    pub(super) fn or_configured(flag: Option<Self>) -> anyhow::Result<Self> {
        if let Some(keys) = flag {
            return Ok(keys);
        }
        let configured = DockerConfig::from_env().detach_keys();
        let keys = configured.as_deref().unwrap_or(DEFAULT_KEYS).parse();
        keys.map_err(|reason| anyhow::anyhow!("detachKeys in Docker's config.json: {reason}"))
    }

    /// Scans the user's input for the detach key sequence. Returns the bytes that can be forwarded to the container, and
    /// whether the complete sequence was typed after them.
    pub(super) fn scan(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let mut forwarded = Vec::with_capacity(input.len());
        for byte in input {
            self.withheld.push(*byte);
            while !self.sequence.starts_with(&self.withheld) {
                forwarded.push(self.withheld.remove(0));
            }
            if self.withheld == self.sequence {
                return (forwarded, true);
            }
        }
        (forwarded, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_found_across_reads_and_other_input_is_kept() {
        let mut keys: DetachKeys = DEFAULT_KEYS.parse().unwrap();
        assert_eq!(keys.scan(b"a\x10"), (b"a".to_vec(), false));
        assert_eq!(keys.scan(b"b\x10\x10"), (b"\x10b\x10".to_vec(), false));
        assert_eq!(keys.scan(b"\x11c"), (Vec::new(), true));
        assert_eq!("ctrl-@,x,ctrl-_".parse::<DetachKeys>().unwrap().sequence, [0, b'x', 31]);
        assert!("ctrl-1".parse::<DetachKeys>().is_err() && "".parse::<DetachKeys>().is_err());
    }
}
