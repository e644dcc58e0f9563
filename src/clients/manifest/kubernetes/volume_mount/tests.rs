//! Tests of the mounts that pod volumes and PersistentVolumes convert to.

use serde_json::json;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::service::TaskTemplate;

use super::super::tests::{convert, deployment};

const CLAIM: &str = "persistentVolumeClaim: {claimName: data}";

/// A Deployment with the volume `v`, which its container mounts once for each entry of `mounts`.
fn manifest(source: &str, mounts: &[&str]) -> String {
    let mounts =
        mounts.iter().enumerate().map(|(n, more)| format!("{{name: v, mountPath: /{n}, {more}}}"));
    let container = format!(
        "env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}]\nvolumeMounts: [{}]",
        mounts.collect::<Vec<_>>().join(", ")
    );
    deployment(&container, &format!("volumes: [{{name: v, {source}}}]"))
}

fn task(text: &str) -> (TaskTemplate, String) {
    let (stack, notes) = convert(text).unwrap();
    (stack.services["web"].spec.task_template.clone(), notes.concat())
}

fn mounts(source: &str, mounts: &[&str]) -> Vec<Mount> {
    task(&manifest(source, mounts)).0.container_spec.mounts
}

/// The volume and subpath of each mount, as `VOLUME:SUBPATH`.
fn locations(source: &str, wanted: &[&str]) -> Vec<String> {
    let location = |it: &Mount| format!("{}:{}", it.source, it.subpath().unwrap_or_default());
    mounts(source, wanted).iter().map(location).collect()
}

fn refusal(text: &str) -> String {
    convert(text).map(drop).unwrap_err().to_string()
}

/// A Deployment whose claim is bound to a PersistentVolume with the given fields.
fn bound_to(spec: &str) -> String {
    format!(
        "{}\n---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data}}\nspec: {{volumeName: pv}}\n\
         ---\napiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: pv}}\nspec: {{{spec}}}\n",
        manifest(CLAIM, &["subPath: db"])
    )
}

#[test]
fn subpaths_of_a_claim_keep_their_separate_volumes_unless_they_conflict() {
    assert_eq!(locations(CLAIM, &["subPath: a/b/", "subPath: c"]), ["t_data-a-b:", "t_data-c:"]);
    assert_eq!(locations(CLAIM, &["subPath: a", "subPath: a"]), ["t_data-a:", "t_data-a:"]);
    assert_eq!(locations(CLAIM, &["subPath: a/b", ""]), ["t_data:a/b", "t_data:"]);
    assert_eq!(locations(CLAIM, &["subPath: a/b", "subPath: a"]), ["t_data:a/b", "t_data:a"]);
    assert_eq!(locations(CLAIM, &["subPath: a/b", "subPath: a-b"]), ["t_data:a/b", "t_data:a-b"]);
    assert_eq!(locations(CLAIM, &["subPathExpr: $(NODE)/x"]), ["t_data:{{.Node.Hostname}}/x"]);
}

#[test]
fn subpaths_of_shares_and_shared_empty_dirs_are_directories_of_one_volume() {
    assert_eq!(locations("nfs: {server: nas, path: /x}", &["subPath: a"]), ["t_nas-x:a"]);
    assert_eq!(locations("emptyDir: {}", &["subPath: a", "subPath: b"]), [":", ":"]);
    assert_eq!(
        locations("emptyDir: {}", &["subPath: a", ""]),
        ["{{.Task.ID}}-v:a", "{{.Task.ID}}-v:"]
    );
}

#[test]
fn an_empty_dir_in_memory_is_shared_with_init_containers() {
    let alone = manifest("emptyDir: {medium: Memory, sizeLimit: 1Mi}", &[""]);
    assert_eq!(task(&alone).0.container_spec.mounts[0].kind, MountKind::Tmpfs);
    let init =
        "      initContainers: [{name: init, image: a, volumeMounts: [{name: v, mountPath: /0}]}]";
    let (task, notes) = task(&(alone + init));
    let expected = [Mount::task_memory_volume("v", "/0", Some(1 << 20), None)];
    assert!(task.containers().all(|it| it.mounts == expected));
    assert!(task.needs_subpath_support() && notes.is_empty());
}

#[test]
fn read_only_claims_and_host_path_options_reach_the_mount() {
    assert!(
        mounts("persistentVolumeClaim: {claimName: data, readOnly: true}", &["readOnly: false"])[0]
            .read_only
    );
    let wanted = "subPath: b, mountPropagation: HostToContainer";
    let expected = json!([{
        "Type": "bind", "Source": "/srv/a/b", "Target": "/0", "BindOptions": {"Propagation": "rslave"},
        "HostPathOptions": {"Type": "DirectoryOrCreate", "Subpath": "b"},
    }]);
    assert_eq!(
        json!(mounts("hostPath: {path: /srv/a, type: DirectoryOrCreate}", &[wanted])),
        expected
    );
    assert!(mounts("hostPath: {path: /srv/a, type: ''}", &[""])[0].extra.is_empty());
}

#[test]
fn invalid_volume_fields_are_refused_and_ineffective_ones_named() {
    for (source, mount, expected) in [
        ("emptyDir: {}", "subPath: ../x", "subPath: the subpath \"../x\" contains '..'"),
        (CLAIM, "subPath: /x", "is absolute"),
        (CLAIM, "subPathExpr: $(OTHER)", "OTHER is not"),
        (CLAIM, "subPath: a, subPathExpr: b", "remove one of them"),
        (CLAIM, "mountPropagation: Bidirectional", "privileged"),
        ("configMap: {name: a}", "subPathExpr: $(NODE)", "known at deploy time"),
        ("hostPath: {path: /a, type: Folder}", "", "DirectoryOrCreate"),
        ("emptyDir: {medium: HugePages}", "", "is not supported"),
    ] {
        let refusal = refusal(&manifest(source, &[mount]));
        assert!(refusal.contains(expected), "{refusal}");
    }
    assert!(task(&manifest("emptyDir: {sizeLimit: 1Gi}", &[""])).1.contains("sizeLimit"));
    let recursive =
        manifest("hostPath: {path: /a}", &["readOnly: true, recursiveReadOnly: Enabled"]);
    assert!(task(&recursive).1.contains("recursiveReadOnly"));
}

#[test]
fn node_affinity_of_a_persistent_volume_becomes_a_constraint() {
    let local = |values: &str| {
        let rule = format!("{{key: kubernetes.io/hostname, operator: In, values: [{values}]}}");
        bound_to(&format!(
            "local: {{path: /mnt/disk}}, mountOptions: [noatime], \
             nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{rule}]}}]}}}}"
        ))
    };
    let (task, notes) = task(&local("host-2"));
    assert_eq!(task.placement.unwrap().constraints, ["node.hostname==host-2"]);
    assert!(notes.contains("mountOptions"), "{notes}");
    assert!(refusal(&local("a, b")).contains("nodeAffinity"));
}

#[test]
fn mount_options_of_a_share_reach_the_driver_under_a_new_volume_name() {
    let (task, notes) =
        task(&bound_to("nfs: {server: nas, path: /x}, mountOptions: [hard, nfsvers=4.1, _netdev]"));
    let mount = &task.container_spec.mounts[0];
    assert_eq!(
        mount.extra["VolumeOptions"]["DriverConfig"]["Options"]["o"],
        "addr=nas,rw,hard,nfsvers=4.1"
    );
    assert!(
        mount.source.starts_with("t_nas-x-") && mount.subpath() == Some("db") && notes.is_empty()
    );
}

#[test]
fn resource_field_refs_fall_back_as_in_kubernetes() {
    let value = |reference: &str| {
        let container = format!(
            "resources: {{limits: {{cpu: 1500m}}}}\nenv: [{{name: A, valueFrom: {{resourceFieldRef: {{{reference}}}}}}}]"
        );
        let init = "initContainers: [{name: init, image: a, resources: {limits: {cpu: 4}}}]";
        task(&deployment(&container, init)).0.container_spec.env.concat()
    };
    assert_eq!(value("resource: limits.cpu"), "A=2");
    assert_eq!(value("resource: limits.cpu, containerName: init"), "A=4");
    assert_eq!(value("resource: requests.cpu, divisor: 1m"), "A=1500");
    assert_eq!(value("resource: requests.memory"), "A=0");
    assert_eq!(
        value("resource: limits.memory, divisor: 1Mi"),
        "A={{divCeil .Node.Resources.MemoryBytes 1048576}}"
    );
}

#[test]
fn a_read_only_share_does_not_reuse_the_volume_of_a_writable_one() {
    let name = |more: &str| locations(&format!("nfs: {{server: nas, path: /x, {more}}}"), &[""]);
    assert_ne!(name("readOnly: true"), name(""));
}
