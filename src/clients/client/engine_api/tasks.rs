//! The routes below `/tasks`.

use bytes::Bytes;

use crate::filters::FilterArgs;
use crate::{ApiPath, Client, reply};

#[doc(hidden)]
impl Client {
    /// Lists the tasks that match the filters.
    pub async fn list_tasks(&self, filters: &FilterArgs) -> anyhow::Result<Vec<reply::ApiTask>> {
        self.get(&ApiPath::new(["tasks"]).filters(filters)).await
    }

    /// Returns a task as JSON text.
    pub async fn inspect_task_raw(&self, task: &str) -> anyhow::Result<Bytes> {
        self.get_raw(&ApiPath::new(["tasks", task])).await
    }

    /// Returns a task by name or ID.
    pub async fn inspect_task(&self, task: &str) -> anyhow::Result<reply::ApiTask> {
        self.get(&ApiPath::new(["tasks", task])).await
    }
}
