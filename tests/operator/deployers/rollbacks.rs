//! An admin takes a setting away from a service. No sequence of a deployer's failing updates and rollbacks brings it back, and
//! the audit log has every automatic rollback.

use swarm_domain::access::audit::AuditEvent;

use super::*;

const NAME: &str = "shop_app";

/// Settings that the deployer may not give: a JSON pointer, the member to add there, and its value.
fn admin_settings() -> Vec<(&'static str, &'static str, Value)> {
    let container = "/TaskTemplate/ContainerSpec";
    // A volume that binds its task would make every update stop the old task first.
    let mut foreign_volume = mount("blog");
    foreign_volume[0]["VolumeOptions"] = json!({"Labels": {"swarm.data": "free"}});
    vec![
        (
            container,
            "Mounts",
            json!([{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/s"}]),
        ),
        (container, "Mounts", foreign_volume),
        (container, "CapabilityAdd", json!(["CAP_SYS_ADMIN"])),
        ("/Labels", "swarm.shared", json!("true")),
        ("/Labels", "swarm.priority", json!("100")),
        ("/TaskTemplate", "LogDriver", json!({"Name": "syslog"})),
        ("/EndpointSpec", "Ports", json!([{"TargetPort": 80, "PublishedPort": 81}])),
    ]
}

impl Deployer<'_> {
    pub(super) async fn permit_host_access(&self) {
        let (app, cluster) =
            (self.operator.cluster.app(), self.operator.cluster.view().cluster.clone().unwrap());
        let mut settings = cluster.spec.clone();
        settings.policy = Some(swarm_domain::SpecPolicy::everything());
        swarm_app::cluster::update(&app, &self.by, settings, cluster.meta.spec_revision, &[])
            .await
            .unwrap();
    }

    async fn settle(&self) {
        self.operator.cluster.env.clock.sleep(std::time::Duration::from_secs(30)).await;
    }

    /// Starts an update whose tasks are rejected. The old tasks keep running.
    async fn break_app(&self, action: &str, random: &mut Random) {
        let mut spec = self.service(NAME);
        spec["TaskTemplate"]["ContainerSpec"] =
            json!({"Image": "missing", "Env": [format!("N={}", random.below(1 << 30))]});
        spec["UpdateConfig"] = json!({"FailureAction": action, "Order": "start-first"});
        self.put(spec).await.unwrap();
    }

    fn app_status(&self) -> String {
        format!("{:?}", self.operator.cluster.view().service_named(NAME))
    }

    fn app_spec(&self) -> Value {
        let view = self.operator.cluster.view();
        json!(**view.current_spec(view.service_named(NAME).unwrap()).unwrap())
    }
}

async fn play(seed: u64) {
    let (operator, mut random) = (Operator::new(seed).await, Random(seed));
    let deployer = Deployer::new(&operator, "shop");
    let admin = Deployer { by: ChangeOrigin::daemon(), ..Deployer::new(&operator, "shop") };
    let app = || operator.cluster.app();
    admin.permit_host_access().await;

    let (parent, member, value) =
        admin_settings().into_iter().cycle().nth(usize::try_from(seed).unwrap()).unwrap();
    let has_setting = || admin.app_spec().pointer(&format!("{parent}/{member}")).is_some();
    let mut privileged = admin.service(NAME);
    privileged["EndpointSpec"] = json!({});
    privileged.pointer_mut(parent).unwrap()[member] = value;
    let give_and_take_away = async |random: &mut Random| {
        admin.put(privileged.clone()).await.unwrap();
        admin.settle().await;
        admin.break_app("pause", random).await;
        admin.settle().await;
    };

    admin.put(admin.service(NAME)).await.unwrap();
    for action in ["pause", "rollback"] {
        admin.settle().await;
        deployer.break_app(action, &mut random).await;
    }
    admin.settle().await;
    let image = admin.app_spec()["TaskTemplate"]["ContainerSpec"]["Image"].take();
    assert_eq!(
        image,
        "app:1",
        "seed {seed}: a permitted version is restored: {}",
        admin.app_status()
    );

    give_and_take_away(&mut random).await;
    deployer.break_app("rollback", &mut random).await;
    admin.settle().await;
    assert!(
        admin.app_status().contains("author may not deploy"),
        "seed {seed}: {}",
        admin.app_status()
    );
    let is_automatic = random.below(2) == 0;
    match is_automatic {
        true => admin.break_app("rollback", &mut random).await,
        false => services::roll_back(&app(), &admin.by, NAME).await.unwrap(),
    }
    admin.settle().await;
    assert!(
        has_setting(),
        "seed {seed}: an admin's rollback restores {member}: {}",
        admin.app_status()
    );
    assert_eq!(
        audited_rollbacks(&operator.cluster.view()),
        1 + usize::from(is_automatic),
        "seed {seed}"
    );

    give_and_take_away(&mut random).await;
    for replicas in 2..6 {
        deployer.break_app(random.pick(&["rollback", "rollback", "pause"]), &mut random).await;
        match random.below(5) {
            0 => scaling::scale(&app(), &admin.by, NAME, replicas).await.unwrap(),
            1 => scaling::scale(&app(), &deployer.by, NAME, replicas).await.unwrap(),
            2 => drop(services::roll_back(&app(), &deployer.by, NAME).await),
            3 => operator.cluster.elect(),
            _ => {}
        }
        admin.settle().await;
        assert!(!has_setting(), "seed {seed}: {member} is back: {}", admin.app_status());
    }
}

fn audited_rollbacks(view: &View) -> usize {
    let events = view.audit.values().map(|it| AuditEvent::read(&it.text));
    events
        .filter(|it| {
            [&it.who, &it.action, &it.name, &it.stack] == ["swarm", "rollback", NAME, "shop"]
        })
        .count()
}

#[test]
fn no_automatic_rollback_restores_what_the_updates_author_may_not_deploy() {
    for seed in crate::select_seeds(0..28) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(true).build().unwrap().block_on(Box::pin(play(seed)));
    }
}
