//! Jobs with `completionMode: Indexed`. The completion index is the task's zero-based slot number, which a retry keeps.

use super::object::metadata;
use super::pod::{self, Pod, WorkloadContext};
use super::unused_fields;
use crate::fields::YamlMappingReader;

/// The key of the annotation and of the label with a pod's completion index.
const INDEX_KEY: &str = "batch.kubernetes.io/job-completion-index";
pub(super) const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The template that a task's node expands to the completion index.
pub(super) const INDEX_TEMPLATE: &str = "{{.Task.Ordinal}}";

/// Reads `completionMode`, and returns whether a Job is indexed.
pub(super) fn is_indexed(job: &YamlMappingReader<'_>) -> bool {
    let is_indexed = job.parsed("completionMode", |text| match text {
        "Indexed" => Ok(true),
        "NonIndexed" => Ok(false),
        _ => Err(format!("{text:?} is not one of Indexed or NonIndexed")),
    });
    is_indexed.unwrap_or_default()
}

/// Reads the pod template of an indexed Job. Like the Job controller, it adds the index annotation and sets the host name.
pub(super) fn read_template(job: &YamlMappingReader<'_>, of: WorkloadContext<'_>) -> Option<Pod> {
    let Some(template) = job.nested("template") else {
        job.error("template", "is missing");
        return None;
    };
    let mut own = metadata(&template);
    own.annotations.insert(INDEX_KEY.to_owned(), String::new());
    let mut pod = pod::read(&template, Some((&own.labels, &own.annotations)), of, None);
    unused_fields::reject_unknown(&template);
    pod.task.container_spec.hostname = format!("{}-{INDEX_TEMPLATE}", of.name);
    Some(pod)
}

pub(super) fn has_index(pod: &pod::PodContext<'_>) -> bool {
    pod.annotations.contains_key(INDEX_KEY)
}

/// Whether a downward API `fieldPath` refers to the annotation or label with the completion index.
pub(super) fn is_index_path(path: &str) -> bool {
    ["annotations", "labels"].iter().any(|map| path == format!("metadata.{map}['{INDEX_KEY}']"))
}

#[cfg(test)]
mod tests {
    use crate::kubernetes::tests::convert;

    const JOB: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: shard}
spec:
  completionMode: MODE
  completions: 3
  template:
    spec:
      containers:
      - name: work
        image: app
        env:
        - name: PART
          valueFrom: {fieldRef: {fieldPath: "metadata.annotations['batch.kubernetes.io/job-completion-index']"}}
"#;

    #[test]
    fn only_indexed_jobs_get_their_index_in_variables_and_host_name() {
        let container = |mode: &str| {
            let (stack, _) = convert(&JOB.replace("MODE", mode)).unwrap();
            stack.services["shard"].spec.task_template.container_spec.clone()
        };
        let indexed = container("Indexed");
        assert_eq!(
            indexed.env,
            ["JOB_COMPLETION_INDEX={{.Task.Ordinal}}", "PART={{.Task.Ordinal}}"]
        );
        assert_eq!(indexed.hostname, "shard-{{.Task.Ordinal}}");
        assert_eq!(container("NonIndexed").env, ["PART="]);
        let error = convert(&JOB.replace("MODE", "indexed")).map(drop).unwrap_err().to_string();
        assert!(error.contains("Indexed or NonIndexed"), "{error}");
    }
}
