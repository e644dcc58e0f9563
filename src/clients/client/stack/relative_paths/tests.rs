//! Tests of what becomes of real files, for a given state of the cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use swarm_domain::ServiceSpec;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::container::MountKind;
use swarm_manifest::{ClientEnvironment, Diagnostics, StackLoadOptions};

use super::*;
use crate::stack::plan::{self, DeployedStackState, OrphanedServicePolicy};
use StackFilesLocation::{Checkout, Manager, OtherMachine};

struct ProjectDirectory(tempfile::TempDir);

/// The result of a deployment: the outcomes of its paths, and the cluster afterwards.
#[derive(Debug)]
struct FinishedDeploy {
    outcomes: Vec<RelativePathOutcome>,
    running: RunningStack,
}

impl ProjectDirectory {
    fn with(files: &[(&str, &str, u32)]) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        for (name, content, mode) in files {
            project.write(name, content, *mode);
        }
        project
    }

    fn write(&self, name: &str, content: &str, mode: u32) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        for directory in path.ancestors().skip(1).take_while(|it| *it != self.0.path()) {
            fs::set_permissions(directory, Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(&path, content).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// Deploys the service `web` with these mounts. `before` is the deployment that the cluster has seen before.
    fn deploy(
        &self,
        mounts: &str,
        before: Option<&FinishedDeploy>,
        (location, chosen_mode): (StackFilesLocation, Option<RelativePathMode>),
    ) -> Result<FinishedDeploy, String> {
        let mut stack =
            self.stack(&format!("services: {{web: {{image: a, volumes: [{mounts}]}}}}"));
        let empty = RunningStack { name: "t".to_owned(), ..RunningStack::default() };
        let mut running = before.map_or(empty, |it| it.running.clone());
        let options = RelativePathOptions { location, chosen_mode };
        let outcomes = match plan(&stack, &running, &options).map_err(|it| it.join("\n"))? {
            RelativePathsPlan::Host(outcomes) => outcomes,
            RelativePathsPlan::Upload(paths) => {
                let apply = |path: PreparedPath| {
                    let image = path.image.as_ref().map(|(repository, listing)| {
                        format!(
                            "swarm.invalid/{repository}@{}",
                            ContentDigest::of(&packed(listing))
                        )
                    });
                    path.apply(&mut stack, image.unwrap_or_default())
                };
                paths.into_iter().map(apply).collect()
            }
        };
        let plan = plan::plan(&stack, &DeployedStackState::default(), OrphanedServicePolicy::Kept);
        running.services = plan.unwrap().steps.iter().filter_map(|it| it.spec().cloned()).collect();
        let mounts = &running.services[0].task_template.container_spec.mounts;
        let volumes = mounts.iter().filter(|it| it.kind == MountKind::Volume);
        running.volumes.extend(volumes.map(|it| it.source.clone()));
        Ok(FinishedDeploy { outcomes, running })
    }

    fn stack(&self, text: &str) -> Stack {
        let read = |path: &Path, _: usize| match path == Path::new("-") {
            true => Ok(text.as_bytes().to_vec()),
            false => fs::read(path),
        };
        let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: self.0.path() };
        let log = Diagnostics::default();
        let request = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
        let stack = swarm_manifest::load(&request, &outside, &log).stack("t", &outside, &log);
        log.finish().unwrap();
        stack
    }
}

impl FinishedDeploy {
    fn web(&self) -> &ServiceSpec {
        &self.running.services[0]
    }

    fn mounts(&self) -> &[swarm_domain::container::Mount] {
        &self.web().task_template.container_spec.mounts
    }

    fn kinds(&self) -> String {
        let kinds = self.outcomes.iter().map(|it| format!("{} {:?}", it.path, it.becomes));
        kinds.collect::<Vec<_>>().join(", ")
    }

    fn notes(&self) -> String {
        self.outcomes.iter().flat_map(|it| it.notes.clone()).collect::<Vec<_>>().join("\n")
    }
}

fn packed(listing: &local_files::UploadListing) -> Vec<u8> {
    let mut bytes = Vec::new();
    archive::write(listing, &mut bytes).unwrap();
    bytes
}

const REMOTE: (StackFilesLocation, Option<RelativePathMode>) = (OtherMachine, None);
const LOCAL: (StackFilesLocation, Option<RelativePathMode>) = (Manager, None);

#[test]
fn each_kind_of_path_becomes_its_object() {
    let project = ProjectDirectory::with(&[
        (".env", "A=b", 0o644),
        ("data/.gitkeep", "", 0o644),
        ("empty.conf", "", 0o644),
        ("id", "private", 0o600),
        ("key.pem", "-----BEGIN EC PRIVATE KEY-----", 0o644),
        ("large", &"x".repeat(1 << 20), 0o644),
        ("run.sh", "#!/bin/sh", 0o775),
        ("site/index.html", "hello", 0o644),
    ]);
    let mounts = "./.env:/a:ro, ./data:/b, ./empty.conf:/c:ro, ./id:/d:ro, ./key.pem:/e:ro, ./large:/f:ro, \
                  ./new:/g, ./run.sh:/h, ./site:/i:ro, /etc/localtime:/j:ro";
    let deployed = project.deploy(mounts, None, REMOTE).unwrap();
    assert_eq!(
        deployed.kinds(),
        "./.env Secret, ./data Volume, ./empty.conf Image, ./id Secret, ./key.pem Secret, ./large Image, \
         ./new Volume, ./run.sh Config, ./site Image"
    );
    let container = &deployed.web().task_template.container_spec;
    assert_eq!(container.configs[0].file.as_ref().unwrap().mode, 0o555);
    let modes: Vec<_> = container.secrets.iter().map(|it| it.file.as_ref().unwrap().mode).collect();
    assert_eq!(modes, [0o444, 0o400, 0o444]);
    assert_eq!(deployed.web().beyond_deployers(None), [""; 0]);
    assert!(deployed.notes().contains("the file is mounted read-only"));
    // A service finds its data by this name in every later release.
    assert_eq!(deployed.outcomes[1].name, "t_data-c2bbd0a0");
    let on_manager = project.deploy(mounts, None, LOCAL).unwrap();
    assert!(on_manager.outcomes.is_empty());
    assert!(on_manager.mounts().iter().all(|it| it.kind == MountKind::Bind));
}

#[test]
fn all_paths_that_cannot_be_uploaded_are_refused_at_once() {
    let project = ProjectDirectory::with(&[("db/rows", "1", 0o644)]);
    let _socket = std::os::unix::net::UnixListener::bind(project.0.path().join("sock")).unwrap();
    let refusal = project.deploy("./db:/a, ./typo:/b:ro, ./sock:/c", None, REMOTE).unwrap_err();
    for part in
        ["./db: the directory has files", "./typo: the path does not exist", "./sock: a socket"]
    {
        assert!(refusal.contains(part), "{refusal}");
    }
    fs::File::create(project.0.path().join("db/huge")).unwrap().set_len(2 << 30).unwrap();
    assert!(project.deploy("./db:/a:ro", None, REMOTE).unwrap_err().contains("at most 1024 MiB"));
}

#[test]
fn a_host_path_is_never_replaced_without_the_users_choice() {
    let (server, laptop) =
        (ProjectDirectory::with(&[]), ProjectDirectory::with(&[("conf", "old", 0o644)]));
    let on_hosts = server.deploy("./data:/data, ./conf:/conf", None, LOCAL).unwrap();
    let same_path = server.deploy("./data:/data, ./more:/more", Some(&on_hosts), REMOTE).unwrap();
    assert_eq!(same_path.kinds(), "./data HostPath, ./more HostPath");
    for mounts in ["./data:/data", "./conf:/conf:ro", "./data:/elsewhere", "./renamed:/data/"] {
        let refusal = laptop.deploy(mounts, Some(&on_hosts), REMOTE).unwrap_err();
        assert!(refusal.contains(server.0.path().to_str().unwrap()), "{refusal}");
    }
    let checkout = (Checkout(server.0.path().to_owned()), None);
    assert!(server.deploy("./data:/data", Some(&on_hosts), checkout).is_err());
    let chosen = (OtherMachine, Some(RelativePathMode::Upload));
    let uploaded = laptop.deploy("./data:/data", Some(&on_hosts), chosen).unwrap();
    assert!(uploaded.notes().contains("no longer mounts the host path"));
}

#[test]
fn a_volume_is_never_left_without_the_users_choice() {
    let (laptop, server) =
        (ProjectDirectory::with(&[]), ProjectDirectory::with(&[("data/rows", "1", 0o644)]));
    let mut first = laptop.deploy("./data:/data", None, REMOTE).unwrap();
    for from in [LOCAL, REMOTE] {
        let again = server.deploy("./data:/data", Some(&first), from.clone()).unwrap();
        assert_eq!(again.mounts(), first.mounts());
        assert!(again.notes().contains("are not uploaded"));
        for mounts in ["./renamed:/data", "./data:/data:ro"] {
            let refusal = server.deploy(mounts, Some(&first), from.clone()).unwrap_err();
            assert!(refusal.contains("has the volume t_data-"), "{refusal}");
        }
    }
    let chosen = (Manager, Some(RelativePathMode::Host));
    let on_hosts = server.deploy("./data:/data", Some(&first), chosen).unwrap();
    assert_eq!(
        server.deploy("./data:/data", Some(&on_hosts), LOCAL).unwrap().mounts(),
        on_hosts.mounts()
    );
    // The volume outlives `swarm stack rm`.
    first.running.services.clear();
    assert!(
        server
            .deploy("./data:/data", Some(&first), LOCAL)
            .unwrap_err()
            .contains("earlier deployment")
    );
    assert_eq!(
        server.deploy("./data:/data", Some(&first), REMOTE).unwrap().kinds(),
        "./data Volume"
    );
}

#[test]
fn a_deploy_returns_to_the_volume_that_another_client_has_unmounted() {
    let (laptop, server) = (ProjectDirectory::with(&[]), ProjectDirectory::with(&[]));
    let first = laptop.deploy("./data:/d", None, REMOTE).unwrap();
    let like_docker = (Manager, Some(RelativePathMode::Host));
    let mut second = server.deploy("./data:/d", Some(&first), like_docker.clone()).unwrap();
    second.running.unmounted_by_others.insert(first.mounts()[0].source.clone());
    for (project, from) in [(&server, LOCAL), (&server, REMOTE), (&laptop, REMOTE)] {
        let third = project.deploy("./data:/d", Some(&second), from).unwrap();
        assert_eq!(third.mounts(), first.mounts());
        assert!(third.notes().contains("no longer mounts the host path"));
    }
    let chosen = server.deploy("./data:/d", Some(&second), like_docker).unwrap();
    assert_eq!(chosen.mounts(), second.mounts());
    let checkout = (Checkout(laptop.0.path().to_owned()), None);
    assert!(laptop.deploy("./data:/d", Some(&second), checkout).is_err());
}

#[test]
fn uploaded_files_stay_uploaded_and_do_not_turn_into_volumes() {
    let project = ProjectDirectory::with(&[("conf", "a", 0o644)]);
    let first = project.deploy("./conf:/conf", None, REMOTE).unwrap();
    assert_eq!(
        project.deploy("./conf:/conf", Some(&first), LOCAL).unwrap().kinds(),
        "./conf Config"
    );
    fs::remove_file(project.0.path().join("conf")).unwrap();
    assert!(
        project
            .deploy("./conf:/conf", Some(&first), REMOTE)
            .unwrap_err()
            .contains("does not exist")
    );
}

#[test]
fn nested_directories_share_one_volume() {
    let project = ProjectDirectory::with(&[("site/index.html", "hello", 0o644)]);
    let deployed = project.deploy("./data:/backup:ro, ./data/db:/db", None, REMOTE).unwrap();
    let [whole, part] = deployed.mounts() else { panic!("{deployed:?}") };
    assert_eq!((&whole.source, whole.read_only), (&part.source, true));
    assert_eq!(part.created_subpath(), Some("db"));
    let again =
        project.deploy("./data:/backup:ro, ./data/db:/db", Some(&deployed), REMOTE).unwrap();
    assert_eq!(again.mounts(), deployed.mounts());
    let mixed = project.deploy("./site:/srv:ro, ./site/up:/srv/up", None, REMOTE).unwrap();
    assert_eq!(mixed.kinds(), "./site Image, ./site/up Volume");
    assert!(mixed.notes().contains("does not show the data of ./site/up"));
}

#[test]
fn an_archive_depends_only_on_names_content_and_access() {
    let one = ProjectDirectory::with(&[
        ("s/b", "1", 0o644),
        ("s/a/x", "2", 0o755),
        ("s/key", "3", 0o600),
    ]);
    let files = [
        ("s/key", "3", 0o400),
        ("s/a/x", "2", 0o775),
        ("s/b", "1", 0o664),
        ("s/.git/HEAD", "", 0o644),
    ];
    let other = ProjectDirectory::with(&files);
    let archive = |project: &ProjectDirectory| {
        let directory = project.0.path().join("s");
        let mut listing =
            local_files::UploadListing::of_directory(&directory, FileModeOrigin::User).unwrap();
        listing.add_mount_point("a/new/up");
        packed(&listing)
    };
    for project in [&one, &other] {
        symlink("../outside", project.0.path().join("s/link")).unwrap();
    }
    one.write("outside/secret", "never read", 0o644);
    let bytes = archive(&one);
    assert_eq!(bytes, archive(&other));
    let mut reader = tar::Archive::new(&bytes[..]);
    let entries = reader.entries().unwrap().map(Result::unwrap);
    let listed = entries
        .map(|it| format!("{} {:o}", it.path().unwrap().display(), it.header().mode().unwrap()));
    assert_eq!(
        listed.collect::<Vec<_>>().join(", "),
        "a 755, a/new 755, a/new/up 755, a/x 755, b 644, key 600, link 777"
    );
    other.write("s/b", "2", 0o644);
    assert_ne!(bytes, archive(&other));
}

#[test]
fn a_checkout_gives_no_access_to_other_files() {
    let (project, outside) = (
        ProjectDirectory::with(&[("conf", "a", 0o600)]),
        ProjectDirectory::with(&[("key", "k", 0o644)]),
    );
    symlink(outside.0.path(), project.0.path().join("link")).unwrap();
    project.write(".git/config", "token", 0o644);
    let checkout = (Checkout(project.0.path().to_owned()), None);
    for mounts in
        ["./link:/a:ro", "./link/key:/a", "./link/missing:/a", "..:/a:ro", "./.git/config:/a"]
    {
        let refusal = project.deploy(mounts, None, checkout.clone()).unwrap_err();
        assert!(refusal.contains("leads out of the repository"), "{mounts}: {refusal}");
    }
    assert_eq!(
        project.deploy("./conf:/a, ./data:/b", None, checkout).unwrap().kinds(),
        "./conf Config, ./data Volume"
    );
}
