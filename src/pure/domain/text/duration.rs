//! The parser of durations.
//!
//! Flags, labels and settings take Go's syntax (`1h30m`, `1.5s`, `300ms`) with two additions: the
//! unit `d` for 24 hours, and a number of seconds without a unit. Fields that Docker defines take
//! Go's syntax only.

use std::time::Duration;

use crate::Nanos;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurationSyntax {
    /// Go's `time.ParseDuration`, as in Docker's flags and stack files.
    Docker,
    /// Go's syntax, or a number of seconds without a unit, as in Traefik's labels.
    Traefik,
    /// Go's syntax with the additional unit `d`, or a number of seconds without a unit.
    Extended,
}

impl DurationSyntax {
    /// Parses a duration that is not negative.
    pub fn parse(self, text: &str) -> Result<Duration, String> {
        if let Some(seconds) = text.parse().ok().filter(|_| self != Self::Docker) {
            return Ok(Duration::from_secs(seconds));
        }
        let mut rest = text.strip_prefix('+').unwrap_or(text);
        match rest {
            "0" => return Ok(Duration::ZERO),
            "" => return Err(invalid(text)),
            _ if rest.starts_with('-') => return Err("duration cannot be negative".to_owned()),
            _ => {}
        }
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
        let mut total = 0u128;
        while !rest.is_empty() {
            let (number, after) =
                rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
            let (unit, next) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
            let nanos_per_unit = match unit {
                "ns" => 1,
                "us" | "µs" | "μs" => 1_000,
                "ms" => 1_000_000,
                "s" => NANOS_PER_SECOND,
                "m" => 60 * NANOS_PER_SECOND,
                "h" => 3_600 * NANOS_PER_SECOND,
                "d" if self == Self::Extended => 86_400 * NANOS_PER_SECOND,
                "" => return Err(format!("time: missing unit in duration {text:?}")),
                _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
            };
            let nanos = multiply_decimal(number, nanos_per_unit);
            total =
                nanos.and_then(|nanos| total.checked_add(nanos)).ok_or_else(|| invalid(text))?;
            rest = next;
        }
        let seconds = u64::try_from(total / NANOS_PER_SECOND).ok();
        let nanos = u32::try_from(total % NANOS_PER_SECOND).ok();
        let parts = seconds.zip(nanos).ok_or_else(|| invalid(text))?;
        Ok(Duration::new(parts.0, parts.1))
    }

    /// Parses a duration for a field that holds nanoseconds.
    pub fn parse_nanos(self, text: &str) -> Result<Nanos, String> {
        u64::try_from(self.parse(text)?.as_nanos()).map(Nanos).map_err(|_| invalid(text))
    }

    /// Parses a duration, rounded down to milliseconds.
    pub fn parse_millis(self, text: &str) -> Option<u64> {
        self.parse(text).ok()?.as_millis().try_into().ok()
    }
}

fn invalid(text: &str) -> String {
    format!("time: invalid duration {text:?}")
}

/// Parses the value of a flag or a stack file key that Docker does not define.
pub fn parse_extended(text: &str) -> Result<Nanos, String> {
    DurationSyntax::Extended.parse_nanos(text)
}

/// Multiplies a decimal number by a factor, and rounds down.
pub fn multiply_decimal(number: &str, factor: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole: u128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut total = whole.checked_mul(factor)?;
    let mut place = factor;
    for digit in fraction.chars() {
        place /= 10;
        total = total.checked_add(place * u128::from(digit.to_digit(10)?))?;
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::DurationSyntax::{Docker, Extended, Traefik};
    use super::*;

    #[test]
    fn each_syntax_includes_the_previous_one() {
        for (text, millis, first_accepted_by) in [
            ("0", 0, 0),
            ("1h30m", 5_400_000, 0),
            ("+1.5s", 1_500, 0),
            ("250ms", 250, 0),
            ("90", 90_000, 1),
            ("1d", 86_400_000, 2),
            ("1.5d12h", 172_800_000, 2),
        ] {
            for (index, syntax) in [Docker, Traefik, Extended].into_iter().enumerate() {
                let expected = (index >= first_accepted_by).then_some(millis);
                assert_eq!(syntax.parse_millis(text), expected, "{text} in {syntax:?}");
            }
        }
    }

    #[test]
    fn malformed_and_oversized_durations_are_refused() {
        let overflow = format!("{0}ns{0}ns", u128::MAX);
        for text in
            ["", "d", "-1d", "1.5", "10 s", "1w", "1h30", "99999999999999999999d", &overflow]
        {
            assert!(Extended.parse(text).is_err(), "{text}");
        }
        assert!(Extended.parse("999999d").is_ok() && parse_extended("999999d").is_err());
    }
}
