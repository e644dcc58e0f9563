//! The TSIG key that signs dynamic DNS updates (RFC 8945).

use crate::secret::Sensitive;
use crate::text::base64;

const ALGORITHMS: [&str; 4] = ["hmac-sha1", "hmac-sha256", "hmac-sha384", "hmac-sha512"];
const DEFAULT_ALGORITHM: &str = "hmac-sha256";

/// A TSIG key for dynamic DNS updates, parsed from a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsigKey {
    /// The key's name, as configured on the name server.
    pub name: String,
    /// The algorithm: `hmac-sha256` or a similar one.
    pub algorithm: String,
    /// The key itself.
    pub secret: Sensitive,
}

impl TsigKey {
    /// Reads a key: a `key` clause of BIND as `tsig-keygen` prints it, that of Knot as `keymgr -t` prints it, or
    /// `[ALGORITHM:]NAME:SECRET` as for `nsupdate -y`.
    pub fn read(text: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(text).map_err(|_| "it is not UTF-8 text".to_owned())?;
        let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', '/']));
        let is_gap = |c: char| c.is_whitespace() || "\"{};:".contains(c);
        let words: Vec<&str> =
            lines.flat_map(|line| line.split(is_gap)).filter(|word| !word.is_empty()).collect();
        let after = |label: &str| {
            let at = words.iter().position(|word| word.eq_ignore_ascii_case(label))?;
            words.get(at + 1).copied()
        };
        let (algorithm, name, secret) = match (after("secret"), &words[..]) {
            (Some(secret), _) => (after("algorithm"), after("id").or_else(|| after("key")), secret),
            (None, [name, secret]) => (None, Some(*name), *secret),
            (None, [algorithm, name, secret]) => (Some(*algorithm), Some(*name), *secret),
            (None, _) => {
                return Err(
                    "it is not a TSIG key: provide the output of tsig-keygen, or NAME:SECRET"
                        .to_owned(),
                );
            }
        };
        let name = name.ok_or("the name of the key is missing")?.to_owned();
        let algorithm =
            algorithm.unwrap_or(DEFAULT_ALGORITHM).trim_end_matches('.').to_ascii_lowercase();
        if !ALGORITHMS.contains(&algorithm.as_str()) {
            let known = ALGORITHMS.join(", ");
            return Err(format!("the algorithm {algorithm} is not supported: use one of {known}"));
        }
        let secret = base64::decode(secret).ok().filter(|bytes| !bytes.is_empty());
        let secret = secret.ok_or("the secret of the key is not valid Base64")?;
        Ok(Self { name, algorithm, secret: Sensitive::new(&secret) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_as_the_tools_of_name_servers_print_them() {
        let key = |algorithm: &str| {
            let (name, algorithm) = ("swarm".to_owned(), algorithm.to_owned());
            Ok(TsigKey { name, algorithm, secret: Sensitive::new(b"secret") })
        };
        let bind = "key \"swarm\" {\n\talgorithm hmac-sha512;\n\tsecret \"c2VjcmV0\";\n};\n";
        let knot = "# hmac-sha256:swarm:c2VjcmV0\nkey:\n  - id: swarm\n    algorithm: hmac-sha256\n    secret: c2VjcmV0\n";
        assert_eq!(TsigKey::read(bind.as_bytes()), key("hmac-sha512"));
        assert_eq!(TsigKey::read(knot.as_bytes()), key("hmac-sha256"));
        assert_eq!(TsigKey::read(b"hmac-sha1:swarm:c2VjcmV0\n"), key("hmac-sha1"));
        assert_eq!(TsigKey::read(b"swarm:c2VjcmV0"), key("hmac-sha256"));
    }

    #[test]
    fn errors_do_not_quote_the_secret() {
        for text in ["", "c2VjcmV0", "a b c d", "swarm:c2*", "hmac-md5:swarm:c2VjcmV0", "secret x"]
        {
            let error = TsigKey::read(text.as_bytes()).unwrap_err();
            assert!(!error.contains("c2VjcmV0") && !error.contains("c2*"), "{error}");
        }
        assert!(TsigKey::read(b"hmac-md5:swarm:c2VjcmV0").unwrap_err().contains("hmac-md5"));
    }
}
