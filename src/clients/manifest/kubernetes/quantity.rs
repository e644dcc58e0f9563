//! Quantities as Kubernetes writes them: `500m`, `1Gi`, `1.5`, `1e3`.

/// The quantity 1 expressed in billionths, the finest resolution of a Kubernetes quantity.
const ONE: i128 = 1_000_000_000;

/// The factors of the units, in billionths.
const UNITS: [(&str, i128); 16] = [
    ("", ONE),
    ("n", 1),
    ("u", 1_000),
    ("m", 1_000_000),
    ("k", ONE * 1_000),
    ("M", ONE * 1_000_000),
    ("G", ONE * 1_000_000_000),
    ("T", ONE * 1_000_000_000_000),
    ("P", ONE * 1_000_000_000_000_000),
    ("E", ONE * 1_000_000_000_000_000_000),
    ("Ki", ONE << 10),
    ("Mi", ONE << 20),
    ("Gi", ONE << 30),
    ("Ti", ONE << 40),
    ("Pi", ONE << 50),
    ("Ei", ONE << 60),
];

/// Reads CPUs as billionths of a CPU.
pub(super) fn cpus(text: &str) -> Result<i64, String> {
    i64::try_from(billionths(text)?).map_err(|_| format!("{text:?} is too large"))
}

/// Reads an amount of memory as bytes, rounded up.
pub(super) fn bytes(text: &str) -> Result<i64, String> {
    let bytes = billionths(text)?.saturating_add(ONE - 1) / ONE;
    i64::try_from(bytes).map_err(|_| format!("{text:?} is too large"))
}

fn billionths(text: &str) -> Result<i128, String> {
    let text = text.trim();
    let wrong = || {
        // Suggest a fix for Docker's units, and for units that are easily confused with `m` (milli).
        let near = text.trim_end_matches(['B', 'b']);
        let upper = near.replace('K', "k").replace("ki", "Ki").replace('g', "G");
        let hint = if upper != text && split(&upper).is_some() {
            format!(": did you mean {upper}?")
        } else {
            String::new()
        };
        format!("{text:?} is not a valid quantity such as 500m, 2, 128Mi or 1Gi{hint}")
    };
    let (whole, fraction, factor) = split(text).ok_or_else(wrong)?;
    let mut total = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| wrong())? };
    total = factor.checked_mul(total).ok_or_else(wrong)?;
    let mut digit_weight = factor;
    for digit in fraction.bytes() {
        digit_weight /= 10;
        total = total.saturating_add(digit_weight * i128::from(digit - b'0'));
    }
    Ok(total)
}

/// Splits a Kubernetes quantity, such as `1.5Gi`, into the digits before the decimal point, the digits after it, and the
/// factor of the unit or exponent.
fn split(text: &str) -> Option<(&str, &str, i128)> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return None;
    }
    if let Some((_, factor)) = UNITS.iter().find(|(name, _)| *name == unit) {
        return Some((whole, fraction, *factor));
    }
    let exponent: i32 = unit.strip_prefix(['e', 'E'])?.parse().ok()?;
    let power = 10i128.checked_pow(exponent.unsigned_abs())?;
    let factor = if exponent < 0 { ONE / power } else { ONE.checked_mul(power)? };
    Some((whole, fraction, factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_parsed_as_in_kubernetes() {
        for (text, nano) in
            [("500m", 500_000_000), ("2", 2 * ONE), ("0.1", 100_000_000), (".5", 500_000_000)]
        {
            assert_eq!(i128::from(cpus(text).unwrap()), nano, "{text}");
        }
        for (text, wanted) in [
            ("64M", 64_000_000),
            ("1Gi", 1 << 30),
            ("1.5Ki", 1536),
            ("128974848", 128_974_848),
            ("1e3", 1000),
            ("1E", 1_000_000_000_000_000_000),
            ("1500m", 2),
        ] {
            assert_eq!(bytes(text).unwrap(), wanted, "{text}");
        }
    }

    #[test]
    fn invalid_units_are_rejected_with_a_suggestion() {
        assert!(bytes("64MB").unwrap_err().ends_with("did you mean 64M?"));
        assert!(bytes("1gb").unwrap_err().ends_with("did you mean 1G?"));
        for text in ["", "Gi", "-1", "1.2.3", "1 Gi", "1e99", "99999999999E", "half"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
