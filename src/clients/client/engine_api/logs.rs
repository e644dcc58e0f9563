//! The routes that stream the logs of a service or a task.

use crate::{ApiPath, Client, ResponseStream};

#[derive(Clone, Copy, Debug)]
pub enum LogSourceKind {
    Service,
    Task,
}

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one per query parameter")]
pub struct LogQuery {
    /// The number of lines to read from the end of the log, or `all`.
    pub tail: String,
    /// Whether each line carries its attributes, such as the ID of its task.
    pub details: bool,
    pub follow: bool,
    pub timestamps: bool,
    /// Only log lines written at or after this Unix time are returned.
    pub since: Option<String>,
    /// Only log lines written up to this Unix time are returned. Managers of earlier releases ignore this query
    /// parameter, and also `grep`, `container`, `last` and `previous`.
    pub until: Option<String>,
    /// Only log lines that match this regular expression are returned.
    pub grep: Option<String>,
    /// Only the logs of the task's container with this name, such as a sidecar, are returned.
    pub container: Option<String>,
    /// The number of lines to return from the end of the log, counted after filters such as `grep` and `until` are
    /// applied.
    pub last: Option<u64>,
    /// Whether to read the logs of each replica's previous task instead of its current one, like `kubectl logs
    /// --previous`.
    pub previous: bool,
}

#[doc(hidden)]
impl Client {
    /// Opens the stream of a service's or a task's standard output and standard error.
    pub async fn stream_logs(
        &self,
        kind: LogSourceKind,
        id: &str,
        query: &LogQuery,
    ) -> anyhow::Result<ResponseStream> {
        let collection = match kind {
            LogSourceKind::Service => "services",
            LogSourceKind::Task => "tasks",
        };
        let route = ApiPath::new([collection, id, "logs"])
            .query("stdout", "1")
            .query("stderr", "1")
            .query("tail", &query.tail)
            .flag("details", "1", query.details)
            .flag("follow", "1", query.follow)
            .flag("timestamps", "1", query.timestamps)
            .optional_query("since", query.since.as_deref())
            .optional_query("until", query.until.as_deref())
            .optional_query("grep", query.grep.as_deref())
            .optional_query("container", query.container.as_deref())
            .optional_query("last", query.last.map(|count| count.to_string()).as_deref())
            .flag("previous", "1", query.previous);
        self.stream(&route).await
    }
}
