//! Label selectors with `matchLabels` and `matchExpressions`.

use swarm_domain::Labels;

use super::unused_fields;
use crate::fields::YamlMappingReader;

/// A Kubernetes label selector. One without requirements matches all objects.
#[derive(Debug, Default)]
pub(super) struct LabelSelector {
    requirements: Vec<(String, LabelRequirement)>,
}

/// The condition that a label selector sets on the value of one label.
#[derive(Debug)]
enum LabelRequirement {
    In(Vec<String>),
    NotIn(Vec<String>),
    Exists,
    DoesNotExist,
}

impl LabelSelector {
    pub(super) fn read(fields: &YamlMappingReader<'_>) -> Self {
        let labels = fields.pairs("matchLabels").into_iter();
        let mut requirements: Vec<_> =
            labels.map(|(key, value)| (key, LabelRequirement::In(vec![value]))).collect();
        for item in fields.list("matchExpressions") {
            let item = YamlMappingReader::new(item, fields.path_of("matchExpressions"), fields.log);
            let (key, values) = (item.text("key").unwrap_or_default(), item.texts("values"));
            let requirement = match item.text("operator").unwrap_or_default().as_str() {
                "In" => Some(LabelRequirement::In(values)),
                "NotIn" => Some(LabelRequirement::NotIn(values)),
                "Exists" => Some(LabelRequirement::Exists),
                "DoesNotExist" => Some(LabelRequirement::DoesNotExist),
                _ => {
                    item.error("operator", "must be one of In, NotIn, Exists or DoesNotExist");
                    None
                }
            };
            unused_fields::reject_unknown(&item);
            requirements.extend(requirement.map(|it| (key, it)));
        }
        unused_fields::reject_unknown(fields);
        Self { requirements }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.requirements.iter().map(|(key, _)| key.as_str())
    }

    /// Whether an object with these labels meets all requirements.
    pub(super) fn matches(&self, labels: &Labels) -> bool {
        self.requirements.iter().all(|(key, requirement)| {
            let is_in = |values: &[String]| labels.get(key).is_some_and(|it| values.contains(it));
            match requirement {
                LabelRequirement::In(values) => is_in(values),
                LabelRequirement::NotIn(values) => !is_in(values),
                LabelRequirement::Exists => labels.contains_key(key),
                LabelRequirement::DoesNotExist => !labels.contains_key(key),
            }
        })
    }
}
