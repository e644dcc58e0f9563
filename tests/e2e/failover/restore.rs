//! A restore of the cluster to a time before a failover.

mod full {
    use crate::failover::{refusal, swarm};
    use crate::lab::{IMAGE, Lab};

    /// Counts the starts on a volume.
    const WRITER: &str = "echo started >>/d/rows; exec sleep inf";

    fn starts(lab: &Lab, host: usize) -> Option<usize> {
        let (container, _) = lab.containers(host, "db").pop()?;
        let read = lab.try_docker(host, &["exec", &container, "cat", "/d/rows"]);
        read.ok.then(|| read.out.lines().count())
    }

    #[test]
    fn a_restored_cluster_waits_for_the_copy_to_which_a_volume_has_failed_over() {
        let lab = Lab::cluster(3, 1);
        swarm(&lab, "node update --availability pause host-3");
        let create = "service create --no-resolve-image --name db --once --stop-grace-period 1s \
                      --update-monitor 1s --restart-delay 1s --constraint node.hostname!=host-1 \
                      --mount source=data,target=/d";
        let create: Vec<_> = create.split_whitespace().chain([IMAGE, "sh", "-c", WRITER]).collect();
        lab.swarm(1, &create);
        swarm(&lab, "node update --availability active host-3");
        lab.until("the first row", || starts(&lab, 2) == Some(1));
        swarm(&lab, "volume copy data host-3 --every 5s --failover");
        let path = |name: &str| crate::lab::state().join(name).display().to_string();
        let (file, key) = (path("before.swarm"), path("key"));
        std::fs::write(&key, "correct horse battery\n").unwrap();
        lab.swarm(1, &["backup", "create", "--passphrase-file", &key, &file]);

        lab.act(&["stop", "2"]);
        lab.until("the service runs on the standby", || starts(&lab, 3) == Some(2));
        swarm(&lab, "leave --force");
        let restore = ["backup", "restore", "--passphrase-file", &key];
        lab.swarm(1, &[&restore[..], &["--advertise-addr", "10.99.0.1", &file]].concat());
        lab.act(&["start", "2"]);
        lab.until("all hosts are back", || lab.ready() == 3);
        let tasks = || swarm(&lab, "service ps db --no-trunc --format {{.Error}}");
        lab.until("the task waits", || tasks().contains("newer data on host-3"));
        assert_eq!(lab.containers(2, "db"), []);
        let status = || lab.try_swarm(1, &["status"]).out;
        let words = || status().split_whitespace().collect::<Vec<_>>().join(" ");
        lab.until("an alarm names both copies", || words().contains("is newer than host-2/data"));
        assert!(words().contains("swarm volume use host-3/data"), "{}", status());
        assert!(!words().contains("volume rm"), "{}", status());
        let listed = swarm(&lab, "volume ls --format {{.Node}}/{{.Name}}:{{.Copy}}");
        assert!(listed.contains("host-3/data:newer"), "{listed}");
        assert!(refusal(&lab, "volume rm host-3/data").contains("is newer than"));

        swarm(&lab, "volume use host-3/data");
        lab.until("the service runs on the newer copy", || starts(&lab, 3) == Some(3));
    }
}
