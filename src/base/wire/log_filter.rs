//! Converts log filters to and from messages.

use swarm_domain::Timestamp;
use swarm_domain::task::log_filter::LogFilter;
use swarm_domain::text::pattern::SearchPattern;

use super::parts::invalid_field;
use super::{DecodeError, node};

impl From<LogFilter> for node::LogFilter {
    fn from(it: LogFilter) -> Self {
        Self {
            pattern: it.pattern.map(|pattern| pattern.as_str().to_owned()),
            until: it.until.map(|until| until.0),
            container: it.container,
            last: it.last,
        }
    }
}

impl TryFrom<node::LogFilter> for LogFilter {
    type Error = DecodeError;

    fn try_from(it: node::LogFilter) -> Result<Self, DecodeError> {
        let pattern = it.pattern.map(|text| text.parse::<SearchPattern>()).transpose();
        let pattern = pattern.map_err(|error| invalid_field("pattern", error.to_string()))?;
        Ok(Self { pattern, until: it.until.map(Timestamp), container: it.container, last: it.last })
    }
}
